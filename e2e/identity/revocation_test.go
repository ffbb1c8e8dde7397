//go:build accept && linux

package identity

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// TestRevocation revokes tokens at one node and uses them at all nodes from the moment of the
// answer (G3).
func TestRevocation(t *testing.T) {
	testsize.Alone(t)
	c := harness.Start(t, harness.Options{})
	nodes, root := edges(t, c), c.RootToken
	n := testsize.Rounds(10_000, 100)
	rounds(t, n, func(i int) {
		made := nodes[i%3].must(t, root, "write", "auth/token/create", fields{"policies": "default", "ttl": "1h"})
		token, _ := made["client_token"].(string)
		if together(nodes, func(e *edge) bool { return e.alive(t, token) }) != 3 {
			t.Error("a new token is not taken everywhere")
		}
		nodes[(i+1)%3].must(t, root, "write", "auth/token/revoke-accessor", fields{"accessor": made["accessor"]})
		if late := together(nodes, func(e *edge) bool { return e.alive(t, token) }); late > 0 {
			t.Errorf("round %d: %d nodes take a token after it was revoked", i, late)
		}
	})
	slowest := streamsEnd(t, nodes, root)
	answered := cutOff(t, c, nodes, root)
	if slowest > testsize.Deadline(t, time.Second) || answered > 0 {
		t.Errorf("a stream has ended %v after the revocation; a node that was cut off has answered %d calls", slowest, answered)
	}
	harness.Report(t, "none", "%d rounds without a success after a revocation; a node cut off for 2 s served %d requests", n, answered)
	harness.Figure(t, "the longest time from a revocation to the end of its token's watches on three nodes", "1s", "watches close after %v", slowest.Round(time.Millisecond))
}

// streamsEnd returns how long a watch goes on after its token was revoked.
func streamsEnd(t *testing.T, nodes []*edge, root string) (slowest time.Duration) {
	nodes[0].must(t, root, "write", "sys/policies/acl/watcher", fields{"policy": `path "secret/*" { capabilities = ["read", "list"] }`})
	for _, e := range nodes {
		made := nodes[0].must(t, root, "write", "auth/token/create", fields{"policies": "watcher"})
		token, _ := made["client_token"].(string)
		stream, err := e.Watch(with(t.Context(), token), &conclavev1.WatchRequest{Prefix: true})
		if err == nil {
			_, err = stream.Recv()
		}
		if err != nil {
			t.Fatalf("no watch at %s: %v", e.id, err)
		}
		nodes[0].must(t, root, "write", "auth/token/revoke-accessor", fields{"accessor": made["accessor"]})
		began := time.Now()
		for err == nil {
			_, err = stream.Recv()
		}
		slowest = max(slowest, time.Since(began))
		if status.Code(err) != codes.Unauthenticated {
			t.Errorf("the watch at %s has ended with %v", e.id, err)
		}
	}
	return slowest
}

// cutOff stops all nodes but one, and counts what that one still answers to calls begun more than
// two seconds later.
func cutOff(t *testing.T, c *harness.Cluster, nodes []*edge, root string) (answered int) {
	last := len(c.Nodes) - 1
	for _, n := range c.Nodes[:last] {
		n.Pause()
		defer n.Resume()
	}
	<-time.After(2 * time.Second) // the promise is about what comes after
	for range 20 {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		if _, err := nodes[last].once(ctx, root, "read", "auth/token/lookup-self", nil); err == nil {
			answered++
		}
		cancel()
	}
	return answered
}
