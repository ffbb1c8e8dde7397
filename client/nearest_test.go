package client_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/peer"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/crypto/ca"
)

// reader reads once and returns the number of the node that has answered, 0 for none.
type reader func() int

func sdkReader(t *testing.T, c *client.Client) reader {
	return func() int {
		r, err := conclavev1.NewKVClient(c.Conn()).Get(t.Context(), new(conclavev1.GetRequest))
		if err != nil {
			t.Fatal(err)
		}
		return int(r.GetVersion().GetVersion())
	}
}

// reaches fails the test unless a read is answered by one of some nodes in time.
func (read reader) reaches(t *testing.T, within time.Duration, nodes ...int) {
	t.Helper()
	for began := time.Now(); ; <-time.After(50 * time.Millisecond) {
		got := read()
		if time.Since(began) > within {
			t.Fatalf("node %d answers after %v; want one of %v within %v", got, time.Since(began), nodes, within)
		}
		if slices.Contains(nodes, got) {
			return
		}
	}
}

// stays fails the test unless some nodes answer all reads for a while.
func (read reader) stays(t *testing.T, during time.Duration, nodes ...int) {
	t.Helper()
	for began := time.Now(); time.Since(began) < during; <-time.After(time.Second) {
		if got := read(); !slices.Contains(nodes, got) {
			t.Fatalf("node %d answers after %v; want one of %v", got, time.Since(began), nodes)
		}
	}
}

// threeSites has node 1 at 80 ms, 2 and 3 at 40 ms, and 4 to 6 near.
func threeSites(t *testing.T) (w *world, near *site) {
	far, middle := &site{trip: 80 * time.Millisecond}, &site{trip: 40 * time.Millisecond}
	near = &site{trip: time.Millisecond}
	return newWorld(t, far, middle, middle, near, near, near), near
}

func TestClientsSpreadOverTheNearestNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := threeSites(t)
		used := map[int]bool{}
		for range 25 { // all choose the same by chance once in 10^11
			c := w.connect()
			read := sdkReader(t, c)
			read.stays(t, 4*time.Second, 4, 5, 6) // from the first call on
			used[read()] = true
			_ = c.Close()
		}
		if len(used) < 2 {
			t.Errorf("all clients use %v", used)
		}
	})
}

// Each node of a silent site used to be waited for in turn.
func TestSilentSiteIsLeftAtOnceAndReturnedTo(t *testing.T) {
	t.Parallel()
	for name, inOrder := range map[string]bool{"measured": false, "in order": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, near := threeSites(t)
				if w.config.InOrder = inOrder; inOrder {
					slices.Reverse(w.config.Addresses)
				}
				read := sdkReader(t, w.connect())
				read.stays(t, 5*time.Second, 4, 5, 6)
				for range 2 {
					near.silent.Store(true)
					read.reaches(t, 2200*time.Millisecond, 2, 3)
					for range 70 { // no later call waits for the site
						read.reaches(t, 200*time.Millisecond, 2, 3)
						<-time.After(time.Second)
					}
					near.silent.Store(false)
					read.reaches(t, 20*time.Second, 4, 5, 6)
					read.stays(t, 5*time.Second, 4, 5, 6)
				}
			})
		})
	}
}

func TestNewClientDoesNotWaitForASilentSite(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, near := threeSites(t)
		near.silent.Store(true)
		for range 10 {
			sdkReader(t, w.connect()).reaches(t, 500*time.Millisecond, 2, 3)
		}
	})
}

func TestShortProgramNearItsNodesDialsOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		near := &site{trip: time.Millisecond}
		w := newWorld(t, near, near, near)
		sdkReader(t, w.connect())()
		<-time.After(time.Minute)
		dialled := 0
		for _, n := range w.nodes {
			dialled += int(n.dialled.Load())
		}
		if dialled != 1 {
			t.Errorf("%d connections for one call", dialled)
		}
	})
}

// A node that is cut off from the leader is not healthy, and yet the only one to answer stale
// reads.
func TestNodeThatAnswersIsNotLeftForSilentOnes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		far := &site{trip: 40 * time.Millisecond}
		w := newWorld(t, far, far, &site{trip: time.Millisecond})
		read := sdkReader(t, w.connect())
		read.stays(t, 3*time.Second, 3)
		far.silent.Store(true)
		w.nodes[addressOf(3)].health.Shutdown()
		for range 150 {
			read.reaches(t, 10*time.Millisecond, 3)
			<-time.After(time.Second)
		}
	})
}

func TestResolverKeepsAConnectionAtTheNearestNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, near := threeSites(t)
		w.config.Token, w.config.Namespace = "t0ken", "team"
		options, err := client.DialOptions(w.config)
		if err != nil {
			t.Fatal(err)
		}
		conn, err := grpc.NewClient(client.Target, options...)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		var read reader = func() int {
			ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
			defer cancel()
			r, _ := conclavev1.NewKVClient(conn).Get(ctx, new(conclavev1.GetRequest))
			return int(r.GetVersion().GetVersion())
		}
		read.stays(t, 5*time.Second, 4, 5, 6)
		if h := w.nodes[addressOf(read())].seen()[0].Header; !slices.Equal(h["authorization"], []string{"Bearer t0ken"}) || !slices.Equal(h["conclave-namespace"], []string{"team"}) {
			t.Error("the call lacks the token or the namespace")
		}

		near.silent.Store(true)
		read.reaches(t, 4*time.Second, 2, 3)
		read.stays(t, 30*time.Second, 2, 3)
		near.silent.Store(false)
		read.reaches(t, 20*time.Second, 4, 5, 6)

		// One is sealed, the next is killed.
		others := func(gone ...int) []int {
			return slices.DeleteFunc([]int{4, 5, 6}, func(n int) bool { return slices.Contains(gone, n) })
		}
		sealed := read()
		w.nodes[addressOf(sealed)].health.SetServingStatus("", healthv1.HealthCheckResponse_NOT_SERVING)
		read.reaches(t, 2*time.Second, others(sealed)...)
		killed := read()
		w.nodes[addressOf(killed)].server.Stop()
		read.reaches(t, 2*time.Second, others(sealed, killed)...)
	})
}

// The connection kept the certificate that it began with, until that had expired.
func TestResolverTakesUpARenewedCertificate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, &site{})
		var issued atomic.Pointer[[2][]byte]
		issue := func() {
			certificate, key := w.identity(ca.Subject{Role: ca.Operator, Name: "app"})
			issued.Store(&[2][]byte{certificate, key})
		}
		issue()
		w.config.Identity = func() ([]byte, []byte, error) { pair := issued.Load(); return pair[0], pair[1], nil }
		w.nodes[addressOf(1)].handle = func(ctx context.Context, _ call) (any, error) {
			p, _ := peer.FromContext(ctx)
			shown := p.AuthInfo.(credentials.TLSInfo).State.PeerCertificates[0]
			return object(1, string(ca.EncodeCertificates(shown.Raw))), nil
		}
		options, err := client.DialOptions(w.config)
		if err != nil {
			t.Fatal(err)
		}
		conn, err := grpc.NewClient(client.Target, options...)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		for round := range 3 {
			r, err := conclavev1.NewKVClient(conn).Get(t.Context(), new(conclavev1.GetRequest))
			if err != nil || !slices.Equal(r.GetValue().GetObject(), issued.Load()[0]) {
				t.Fatalf("after %d renewals the newest certificate is not shown: %v", round, err)
			}
			issue()
			<-time.After(3 * time.Second)
		}
	})
}

func TestResolverTrustsOnlyTheCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, &site{})
		w.config.CA, w.config.Token = newFakeCluster(t).pem(), "t0ken"
		options, err := client.DialOptions(w.config)
		if err != nil {
			t.Fatal(err)
		}
		conn, err := grpc.NewClient(client.Target, options...)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if _, err := conclavev1.NewKVClient(conn).Get(t.Context(), new(conclavev1.GetRequest)); err == nil || len(w.nodes[addressOf(1)].seen()) > 0 {
			t.Errorf("a node of another cluster is called: %v", err)
		}
	})
}
