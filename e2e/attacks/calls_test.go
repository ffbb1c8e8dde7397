//go:build linux

package attacks

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// once are the methods whose effect is not one that a repetition could double.
var once = []string{"Sys.Seal", "Sys.Unseal", "Sys.Join", "Sys.TransferLeadership", "Sys.RemoveMember", "Auth.Login"}

// A caller who gives up in the middle of a change, at whatever node, and asks again under the same
// idempotency key gets the one answer to the one change.
func TestCallsGivenUpInTheMiddle(t *testing.T) {
	g := start(t, 3)
	for i := range g.nodes {
		w := newWorld(t, g, i)
		for _, m := range api() {
			if slices.Contains(once, short(m)) || m.IsStreamingServer() || m.IsStreamingClient() {
				continue
			}
			in := requests[short(m)](w)
			ctx := metadata.AppendToOutgoingContext(soon(t), "conclave-idempotency-key", w.name())
			brief, cancel := context.WithTimeout(ctx, time.Duration(rand.IntN(3000))*time.Microsecond)
			_, _ = call(brief, w.conn, m, in)
			cancel()
			var answers [2]proto.Message
			for j := range answers {
				testwait.Eventually(t, func() (err error) {
					answers[j], err = call(ctx, w.conn, m, in)
					if end, problem := verdict(answers[j], err); problem == nil && end != "ok" && end != "unavailable" {
						t.Fatalf("%s at n%d, repeated: %v", short(m), i+1, err)
					}
					return err
				})
			}
			reads := strings.HasPrefix(string(m.Name()), "List") || short(m) == "Sys.Status" || short(m) == "Auth.LookupToken" // tells what is left of its time
			reads = reads || m.Parent().Name() == "Transit"                                                                    // changes nothing, so its responses are not stored
			if !reads && !proto.Equal(answers[0], answers[1]) {
				t.Errorf("%s at n%d is answered with %v, then with %v", short(m), i+1, answers[0], answers[1])
			}
		}
	}
}

// A list has pages, however much is in it.
func TestLongList(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	for i := range 5 {
		in := new(conclavev1.BatchWriteRequest)
		for j := range 256 {
			put := &conclavev1.PutRequest{Path: fmt.Sprintf("many/%d-%d", i, j), Value: object("{}")}
			in.Writes = append(in.Writes, &conclavev1.BatchWriteRequest_Write{Kind: &conclavev1.BatchWriteRequest_Write_Put{Put: put}})
		}
		w.must("KV.BatchWrite", in)
	}
	for _, in := range []*conclavev1.ListRequest{{Prefix: "many"}, {Prefix: "many", Limit: 1 << 31}, {Recursive: true, Limit: 1 << 31}} {
		r := w.must("KV.List", in).(*conclavev1.ListResponse)
		if len(r.Entries) != 1000 || r.NextAfter == "" {
			t.Errorf("%v is answered with %d names, the next after %q", in, len(r.Entries), r.NextAfter)
		}
	}
}

// Strangers who try tokens without end get nothing, and leave nothing behind.
func TestFloodOfJoins(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	if w.changedBy(t, nil, func() {
		var strangers sync.WaitGroup
		for range 8 {
			conn := conclavev1.NewSysClient(connect(t, w.api(0), identity{}))
			strangers.Go(func() {
				for range 250 {
					in := &conclavev1.JoinRequest{Secret: w.name(), NodeId: w.name(), CertificateRequest: w.csr}
					if _, err := conn.Join(soon(t), in); err == nil {
						t.Error("an invented token lets a node in")
					}
				}
			})
		}
		strangers.Wait()
	}) {
		t.Error("refused joins have changed the state")
	}
	w.secret()
}
