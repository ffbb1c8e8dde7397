//go:build accept && linux

package recovery

import (
	"context"
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// clients call a cluster while its nodes restart: by gRPC, which knows all nodes, and by HTTP
// through a load balancer.
type clients struct {
	writes *load.Writes
	loads  []*load.Load
}

// call starts the clients. Those of HTTP repeat a request that often, as Vault's own do twice.
func call(t *testing.T, c *harness.Cluster, address string, repeats int) *clients {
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
	repeat := func(ctx context.Context, method, path, body string) (err error) {
		for i := 0; i <= repeats && ctx.Err() == nil; i++ {
			if err = send(ctx, method, path, body); err == nil {
				return nil
			}
			sleep.For(ctx, time.Second)
		}
		return err
	}
	if repeats == 0 {
		repeat = send
	}
	w.loads = []*load.Load{
		load.Start(4, paced(w.writes.Do)), load.Start(4, paced(read)),
		load.Start(2, paced(func(ctx context.Context, _, _ int) error { return repeat(ctx, http.MethodGet, "secret/data/app", "") })),
		load.Start(2, paced(func(ctx context.Context, worker, _ int) error {
			return repeat(ctx, http.MethodPost, fmt.Sprintf("secret/data/http/%d", worker), `{"data":{"a":"b"}}`)
		})),
	}
	return w
}

// stop ends the clients and returns what has failed, and the number of all calls.
func (w *clients) stop() (failed []error, all int) {
	for _, l := range w.loads {
		l.Stop()
		failed, all = append(failed, l.Failures()...), all+l.Done()
	}
	return failed, all + len(failed)
}

// check stops the clients and fails the test if a call has failed in a way that excused does not
// know, or if anything that was acknowledged is missing.
func (w *clients) check(t *testing.T, c *harness.Cluster, excused func(error) bool) (calls, excuses int) {
	t.Helper()
	failed, calls := w.stop()
	for _, err := range failed {
		if excused(err) {
			excuses++
		} else {
			t.Error(err)
		}
	}
	lost, err := w.writes.Lost(t.Context(), c.Client().KV("secret"))
	if err != nil || len(lost) > 0 {
		t.Errorf("lost: %v, %v", lost, err)
	}
	return calls, excuses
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

// Nodes of 0.1.0 have no restart grants, so an operator upgrades them one after the other.
func TestUpgradeFromTheFirstRelease(t *testing.T) {
	t.Parallel()
	testsize.FullOnly(t, "it builds release 0.1.0")
	harness.Binary(t, harness.Build{}) // before anybody counts requests
	c := harness.Start(t, harness.Options{Build: harness.Build{Commit: "197258b"}})
	w := call(t, c, c.Balanced(), 2)
	for _, n := range c.Nodes {
		n.Use(harness.Build{})
		n.Stop()
		n.Start()
		c.AwaitReady()
	}
	calls, excuses := w.check(t, c, func(err error) bool { return strings.Contains(err.Error(), "internal error") })
	harness.Report(t, "no manual unseal, no lost write, no failed request except for internal errors of old nodes",
		"3 nodes upgraded under %d requests, of which %d got an internal error from an old node that stopped", calls, excuses)
}

// inTheSameMinute restarts all nodes as the package does.
func inTheSameMinute(t *testing.T, c *harness.Cluster, address string, rounds int) (calls int) {
	binary, w := harness.Binary(t, harness.Build{}), call(t, c, address, 0)
	for range rounds {
		var all sync.WaitGroup
		for _, n := range c.Nodes {
			all.Go(func() {
				ask := exec.CommandContext(t.Context(), binary, "operator", "restart-grant", "--data-dir", n.Dir, "--wait", "2m")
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
	calls, _ = w.check(t, c, func(error) bool { return false })
	return calls
}
