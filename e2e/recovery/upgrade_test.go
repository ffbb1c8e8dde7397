//go:build accept && linux

package recovery

import (
	"context"
	"fmt"
	"net/http"
	"os/exec"
	"sync"
	"testing"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// clients call a cluster while its nodes restart: by gRPC, which knows all nodes, and by HTTP
// through a load balancer.
type clients struct {
	writes *load.Writes
	loads  []*load.Load
}

// call starts the clients. Those of HTTP repeat no request.
func call(t *testing.T, c *harness.Cluster, address string) *clients {
	t.Helper()
	k := c.Client()
	w := &clients{writes: load.NewWrites(k.KV("secret"))}
	if _, err := k.KV("secret").Put(t.Context(), "app", client.Bytes([]byte("v"))); err != nil {
		t.Fatal(err)
	}
	read := func(ctx context.Context, _, _ int) error {
		_, err := k.KV("secret").Get(ctx, "app")
		return err
	}
	web := c.HTTP(c.Nodes[0])
	web.URL, web.HTTP.Transport.(*http.Transport).ForceAttemptHTTP2 = address, true
	send := func(ctx context.Context, method, path, body string) error {
		_, err := web.Try(ctx, method, path, []byte(body))
		return err
	}
	w.loads = []*load.Load{
		load.Start(4, paced(w.writes.Do)), load.Start(4, paced(read)),
		load.Start(2, paced(func(ctx context.Context, _, _ int) error { return send(ctx, http.MethodGet, "secret/data/app", "") })),
		load.Start(2, paced(func(ctx context.Context, worker, _ int) error {
			return send(ctx, http.MethodPost, fmt.Sprintf("secret/data/http/%d", worker), `{"data":{"a":"b"}}`)
		})),
	}
	return w
}

// check stops the clients, and returns the number of their requests. It fails the test if a request
// has failed, or if an acknowledged write is missing.
func (w *clients) check(t *testing.T, c *harness.Cluster) (calls int) {
	t.Helper()
	for _, l := range w.loads {
		l.Stop()
		calls += l.Done()
		for _, err := range l.Failures() {
			t.Error(err)
		}
	}
	lost, err := w.writes.Lost(t.Context(), c.Client().KV("secret"))
	if err != nil || len(lost) > 0 {
		t.Errorf("lost: %v, %v", lost, err)
	}
	return calls
}

// A cluster of the release goes over to this version, and its machines then update in the same
// minute, while clients call it. Before, all nodes had forgotten the keys after that, and nodes
// that stopped refused or cut off what they were asked.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	harness.Binary(t, harness.Build{}) // before anybody counts requests
	c := harness.Start(t, harness.Options{Build: harness.Build{Commit: harness.NewestRelease}})
	for _, n := range c.Nodes {
		n.Use(harness.Build{})
	}
	rounds := testsize.Rounds(5, 1)
	harness.Report(t, "no manual unseal, no lost write, no failed request",
		"3 nodes of %s upgraded at once and restarted %d more times under %d requests, of which none failed",
		harness.NewestRelease, rounds, inTheSameMinute(t, c, c.Balanced(), 1+rounds))
}

// inTheSameMinute restarts all nodes as the package does once an operator has accepted the upgrade
// steps.
func inTheSameMinute(t *testing.T, c *harness.Cluster, address string, rounds int) (calls int) {
	binary, w := harness.Binary(t, harness.Build{}), call(t, c, address)
	for range rounds {
		var all sync.WaitGroup
		for _, n := range c.Nodes {
			all.Go(func() {
				ask := exec.CommandContext(t.Context(), binary, "operator", "restart-grant", "--data-dir", n.Dir, "--wait", "2m", "--accept-upgrade-steps")
				if out, err := ask.CombinedOutput(); err != nil {
					t.Errorf("%v: %s", err, out)
				}
				n.Stop()
				n.Start()
			})
		}
		all.Wait()
		c.AwaitReady()
	}
	return w.check(t, c)
}
