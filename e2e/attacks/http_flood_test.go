//go:build accept && linux

package attacks

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// Requests that never end and answers that nobody reads cost a node no more than it has set aside
// for all of them, and others are served.
func TestSlowClientsOverHTTP(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1})
	g, n := processes(t, c), c.Nodes[0]
	honest := clienttest.Connect(t, g.Config).KV("secret")
	if _, err := honest.Put(soon(t), "app", client.Bytes([]byte("x"))); err != nil {
		t.Fatal(err)
	}
	g.root(t, "POST", "secret/data/big", `{"data":{"a":"`+strings.Repeat("x", 1<<20-100)+`"}}`)
	unfinished := strings.Repeat("x", 4<<20)
	for name, attack := range map[string]struct {
		most int // MiB: what is set aside, with what grows on the way there and is not collected yet
		run  func(t *testing.T)
	}{
		"bodies that never end": {320, func(t *testing.T) {
			for range testsize.Rounds(400, 120) {
				c := knock(t, g.http(0), identity{})
				_, _ = fmt.Fprintf(c, "POST /v1/sys/unseal HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s", 5<<20, unfinished)
			}
		}},
		"answers that nobody reads": {160, func(t *testing.T) {
			for range testsize.Rounds(20, 4) {
				f := newFlood(t, g.http(0), identity{})
				for range 100 { // and gives no more room than for the first
					if err := f.ask("GET", "/v1/secret/data/big", hpack.HeaderField{Name: "x-vault-token", Value: g.RootToken}); err != nil {
						t.Error(err)
						return
					}
				}
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			base := now(t, n)
			var attacker sync.WaitGroup
			attacker.Go(func() { attack.run(t) })
			calls, slowest := g.serves(within(t, time.Duration(testsize.Rounds(20, 4))*time.Second), t, honest)
			attacker.Wait()
			rise := peak(t, n) - base
			t.Logf("%d honest calls, the slowest took %v; %d MiB more", calls, slowest, rise)
			if rise > attack.most {
				t.Errorf("the node has taken %d MiB", rise)
			}
		})
	}
}

// ask sends a request without a body and waits until its answer begins.
func (f *flood) ask(method, path string, more ...hpack.HeaderField) error {
	f.headers.Reset()
	for _, h := range append([]hpack.HeaderField{
		{Name: ":method", Value: method}, {Name: ":scheme", Value: "https"}, {Name: ":path", Value: path}, {Name: ":authority", Value: "x"},
	}, more...) {
		_ = f.encoder.WriteField(h)
	}
	err := f.WriteHeaders(http2.HeadersFrameParam{StreamID: f.stream, BlockFragment: f.headers.Bytes(), EndHeaders: true, EndStream: true})
	f.stream += 2
	for err == nil {
		var answer http2.Frame
		if answer, err = f.ReadFrame(); err == nil && answer.Header().Type == http2.FrameHeaders && answer.Header().StreamID == f.stream-2 {
			return nil
		}
	}
	return err
}
