//go:build accept && linux

package attacks

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/server"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// processes attacks a cluster of processes as if it were one in this process.
func processes(t testing.TB, c *harness.Cluster) *target {
	g := &target{Cluster: &devcluster.Cluster{Config: c.Config(), RootToken: c.RootToken}, dir: c.Dir}
	for _, share := range c.Shares {
		g.Shares = append(g.Shares, []byte(share))
	}
	for _, n := range c.Nodes {
		g.nodes = append(g.nodes, devcluster.Address{Host: n.Address, Listen: server.Listen{HTTP: n.Address + ":8200", API: n.API(), Peer: n.Peer()}})
	}
	return g
}

// peak returns the most memory that a process has held since the last call, in MiB.
func peak(t testing.TB, n *harness.Node) (most int) {
	t.Helper()
	proc := fmt.Sprintf("/proc/%d/", n.PID())
	b, err := os.ReadFile(proc + "status")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(b)) {
		if kB, ok := strings.CutPrefix(line, "VmHWM:"); ok {
			most, err = strconv.Atoi(strings.Fields(kB)[0])
		}
	}
	if err == nil {
		err = os.WriteFile(proc+"clear_refs", []byte("5"), 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	return most >> 10
}

// now returns the memory that a process holds, in MiB.
func now(t testing.TB, n *harness.Node) int {
	t.Helper()
	peak(t, n)
	return peak(t, n)
}

// flood is a connection that follows no rules of HTTP/2 but the form of its frames.
type flood struct {
	*http2.Framer
	conn    *tls.Conn
	headers bytes.Buffer
	encoder *hpack.Encoder
	stream  uint32
}

func newFlood(t testing.TB, address string, who identity, settings ...http2.Setting) *flood {
	t.Helper()
	config := &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}}
	if who.certificate != nil {
		config.Certificates = []tls.Certificate{*who.certificate}
	}
	c, err := tls.Dial("tcp", address, config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	f := &flood{conn: c, Framer: http2.NewFramer(c, c), stream: 1}
	f.encoder = hpack.NewEncoder(&f.headers)
	if _, err = io.WriteString(c, http2.ClientPreface); err == nil {
		err = f.WriteSettings(settings...)
	}
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// begin opens a stream with a call.
func (f *flood) begin(method string, more ...hpack.HeaderField) error {
	f.headers.Reset()
	for _, h := range append([]hpack.HeaderField{
		{Name: ":method", Value: "POST"},
		{Name: ":scheme", Value: "https"},
		{Name: ":path", Value: method},
		{Name: ":authority", Value: "x"},
		{Name: "content-type", Value: "application/grpc"},
		{Name: "te", Value: "trailers"},
	}, more...) {
		_ = f.encoder.WriteField(h)
	}
	err := f.WriteHeaders(http2.HeadersFrameParam{StreamID: f.stream, BlockFragment: f.headers.Bytes(), EndHeaders: true})
	f.stream += 2
	return err
}

// message is the beginning of a message of gRPC that claims a size.
func message(compressed byte, size uint32, data string) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{compressed}, size), data...)
}

// edge is a port that speaks HTTP/2, with two calls that take a body. The second asks for no
// identity.
type edge struct{ address, put, unseal string }

func edges(n *harness.Node) map[string]edge {
	return map[string]edge{
		"gRPC": {n.API(), "/conclave.v1.KV/Put", "/conclave.v1.Sys/Unseal"},
		"HTTP": {n.Address + ":8200", "/v1/secret/data/x", "/v1/sys/unseal"},
	}
}

// floods do their worst until the node has enough of them, or they of it.
var floods = map[string]func(t testing.TB, at edge, who identity, much int) error{
	"resets": func(t testing.TB, at edge, who identity, much int) (err error) {
		f := newFlood(t, at.address, who)
		go func() { _, _ = io.Copy(io.Discard, f.conn) }()
		for range much {
			if err = f.begin(at.put); err == nil {
				err = f.WriteRSTStream(f.stream-2, http2.ErrCodeCancel)
			}
			if err != nil {
				return err
			}
		}
		return nil
	},
	"streams": func(t testing.TB, at edge, who identity, much int) (err error) {
		f := newFlood(t, at.address, who)
		go func() { _, _ = io.Copy(io.Discard, f.conn) }()
		for range much {
			if err = f.begin(at.put); err != nil {
				return err
			}
		}
		return nil
	},
	"continuations": func(t testing.TB, at edge, who identity, much int) error {
		f := newFlood(t, at.address, who)
		go func() { _, _ = io.Copy(io.Discard, f.conn) }()
		err := f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: []byte{0x82}})
		for i := 0; err == nil && i < much; i++ {
			f.headers.Reset()
			_ = f.encoder.WriteField(hpack.HeaderField{Name: "x", Value: strings.Repeat("x", 1000), Sensitive: true})
			err = f.WriteContinuation(1, false, f.headers.Bytes())
		}
		return err
	},
	"pings": func(t testing.TB, at edge, who identity, much int) (err error) {
		f := newFlood(t, at.address, who)
		for i := 0; err == nil && i < much; i++ { // and never reads an answer
			err = f.WritePing(false, [8]byte{})
		}
		return err
	},
	"settings": func(t testing.TB, at edge, who identity, much int) (err error) {
		f := newFlood(t, at.address, who)
		for i := 0; err == nil && i < much; i++ {
			err = f.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: uint32(i)})
		}
		return err
	},
	"a message of 1 GiB": func(t testing.TB, at edge, who identity, much int) error {
		f := newFlood(t, at.address, who)
		go func() { _, _ = io.Copy(io.Discard, f.conn) }()
		err := f.begin(at.unseal)
		if err == nil {
			err = f.WriteData(1, false, message(0, 1<<30, ""))
		}
		for i := 0; err == nil && i < much; i++ { // beyond any window
			err = f.WriteData(1, false, make([]byte, 16<<10))
		}
		return err
	},
	"compressed zeros": func(t testing.TB, at edge, who identity, much int) error {
		f := newFlood(t, at.address, who)
		for range min(much, 1000) {
			if err := f.begin(at.put, hpack.HeaderField{Name: "grpc-encoding", Value: "gzip"}); err != nil {
				return err
			}
			if err := f.WriteData(f.stream-2, true, message(1, 1000, strings.Repeat("\x1f\x8b", 500))); err != nil {
				return err
			}
		}
		return nil
	},
	"answers that nobody takes": func(t testing.TB, at edge, who identity, much int) (err error) {
		f := newFlood(t, at.address, who, http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1})
		go func() { _, _ = io.Copy(io.Discard, f.conn) }()
		for i := 0; err == nil && i < much; i++ {
			if err = f.begin(at.unseal); err == nil {
				err = f.WriteData(f.stream-2, true, message(0, 0, ""))
			}
		}
		return err
	},
}

// Whatever one connection does, the node's memory stays as it was and others are served.
func TestFloods(t *testing.T) {
	testsize.Alone(t)
	c := harness.Start(t, harness.Options{Nodes: 1})
	g, n := processes(t, c), c.Nodes[0]
	honest := clienttest.Connect(t, g.Config).KV("secret")
	if _, err := honest.Put(soon(t), "app", client.Bytes([]byte("x"))); err != nil {
		t.Fatal(err)
	}
	if _, err := honest.Put(soon(t), "big", client.Bytes(make([]byte, 700_000))); err != nil {
		t.Fatal(err)
	}
	for range 200 { // so that the node holds as much garbage as it does under any load
		if _, err := honest.Get(soon(t), "big"); err != nil {
			t.Fatal(err)
		}
	}
	began := peak(t, n)
	for _, port := range slices.Sorted(maps.Keys(edges(n))) {
		for name, attack := range floods {
			t.Run(port+" "+name, func(t *testing.T) {
				base := max(began, now(t, n))
				ctx, cancel := context.WithCancel(t.Context())
				var attackers sync.WaitGroup
				for _, who := range []identity{{}, g.asOperator(t)} {
					attackers.Go(func() {
						err := attack(t, edges(n)[port], who, testsize.Rounds(100_000, 5_000))
						t.Logf("ended with %v", err)
					})
				}
				go func() { attackers.Wait(); cancel() }()
				calls, slowest := g.serves(ctx, t, honest)
				rise := peak(t, n) - base
				t.Logf("%d honest calls, the slowest took %v; %d MiB more", calls, slowest, rise)
				if rise > testsize.Rounds(128, 64) { // calls under way hold 30 MiB, and garbage doubles that when the machine is busy
					t.Errorf("the node has taken %d MiB", rise)
				}
			})
		}
	}
}

// serves makes sure that honest clients of both edges are served until ctx ends.
func (g *target) serves(ctx context.Context, t *testing.T, honest *client.KV) (calls int, slowest time.Duration) {
	t.Helper()
	for ; ctx.Err() == nil; calls++ {
		began := time.Now()
		if _, err := honest.Get(soon(t), "app"); err != nil {
			t.Errorf("an honest client: %v", err)
		}
		slowest = max(slowest, time.Since(began))
		if r := g.ask(t, 0, identity{token: g.RootToken}, "GET", "/v1/secret/data/app", ""); r.status != 200 {
			t.Errorf("an honest client over HTTP: %d %s", r.status, r.text)
		}
	}
	return calls, slowest
}

// The largest requests that a node takes, many at a time, cost memory for as long as they last and
// no more than they weigh.
func TestBadInputCostsBoundedMemory(t *testing.T) {
	t.Parallel()
	const workers, most = 8, 256
	c := harness.Start(t, harness.Options{Nodes: 1})
	w := newWorld(t, processes(t, c), 0)
	type request struct {
		method protoreflect.MethodDescriptor
		in     proto.Message
	}
	heavy, base := make(chan request), peak(t, c.Nodes[0])
	var sending sync.WaitGroup
	sent := 0
	for range workers {
		sending.Go(func() {
			for r := range heavy {
				if _, err := verdict(call(soon(t), w.conn, r.method, r.in, grpc.ForceCodec(scramble{}))); err != nil {
					t.Errorf("%s: %.300v", short(r.method), err)
				}
			}
		})
	}
	attacked := api()
	if testsize.Short() {
		attacked = methods("KV.Put", "KV.BatchWrite", "KV.Search")
	}
	for _, m := range attacked {
		for _, f := range fieldsOf(m.Input(), nil) {
			for _, change := range f.changes() {
				if slices.Contains([]string{"huge", "many", "deep-JSON", "wide-JSON", "same-JSON"}, change.name) {
					heavy <- request{m, f.set(requests[short(m)](w), change.apply)}
					sent++
				}
			}
		}
	}
	close(heavy)
	sending.Wait()
	rise := peak(t, c.Nodes[0]) - base
	if rise > most {
		t.Errorf("the node has taken %d MiB more", rise)
	}
	harness.Report(t, fmt.Sprintf("at most %d MiB", most), "%d requests of up to 5 MiB, %d at a time, cost %d MiB", sent, workers, rise)
}

// Watchers that never read cost little, and are dropped. Each held 64 events of up to 1 MiB, and
// the limit of the heap was set once a second, which is too seldom.
func TestWatchersThatNeverRead(t *testing.T) {
	t.Parallel()
	const most, writing = 20, 64 // MiB for each, and for the writes with their snapshots, the garbage included
	watchers, values := testsize.Rounds(50, 10), testsize.Rounds(100, 40)
	c := harness.Start(t, harness.Options{Nodes: 1})
	w := newWorld(t, processes(t, c), 0)
	base := peak(t, c.Nodes[0])
	silent := make([]grpc.ServerStreamingClient[conclavev1.WatchEvent], watchers)
	for i := range silent {
		conn := connect(t, w.api(0), w.asOperator(t), grpc.WithStaticStreamWindowSize(64<<10), grpc.WithStaticConnWindowSize(64<<10))
		var err error
		if silent[i], err = conclavev1.NewKVClient(conn).Watch(t.Context(), &conclavev1.WatchRequest{Prefix: true, Values: true}); err == nil {
			_, err = silent[i].Recv()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	kv, value := w.operator(t).KV("secret"), client.Bytes(make([]byte, 1<<20))
	for range values {
		if _, err := kv.Put(soon(t), "big", value); err != nil {
			t.Fatal(err)
		}
	}
	if !testsize.Short() {
		<-within(t, 40*time.Second).Done() // longer than a watcher may pause
		for _, s := range silent {
			var err error
			for err == nil {
				_, err = s.Recv()
			}
			if end, problem := verdict(nil, err); problem != nil || end != "exhausted" {
				t.Errorf("a watch ended with %v", err)
			}
		}
	}
	rise := peak(t, c.Nodes[0]) - base
	t.Logf("%d watchers cost %d MiB", watchers, rise)
	if rise > most*watchers+writing {
		t.Errorf("the node has taken %d MiB more", rise)
	}
}
