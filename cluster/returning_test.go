package cluster_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// A feed that had ended still answered for entries that the follower had once acknowledged, so the
// leader never sent them again. The test runs in real time: with that fault the leader never
// pauses, and virtual time would stand still.
func TestFollowerWithAnOlderDiskCatchesUp(t *testing.T) {
	t.Parallel()
	dirs := map[string]string{}
	c := clustertest.New(t, 3, func(cfg *cluster.Config) { dirs[cfg.ID] = cfg.Dir })
	leader, follower := c.Leader(), c.Followers()[0]
	dir, older := dirs[follower.ID], filepath.Join(t.TempDir(), "older")
	catchesUp := func(writes int) {
		t.Helper()
		for i := range writes {
			c.Write(put("x", fmt.Sprint(i)))
		}
		want := leader.FSM.State().Index()
		testwait.Eventually(t, func() error {
			if at := follower.FSM.State().Index(); at < want {
				return fmt.Errorf("the follower is at index %d of %d", at, want)
			}
			return nil
		})
	}
	c.Stop(follower)
	if err := os.CopyFS(older, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	c.Start(follower)
	catchesUp(20)
	catchesUp(20)
	c.Stop(follower)
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(older, dir); err != nil {
		t.Fatal(err)
	}
	c.Start(follower)
	catchesUp(5)
}

// Raft doubles its pause after each failed request, up to 10 s, and a node that was back waited for
// the rest of that pause. All times are virtual.
func TestReturningNodeDoesNotWaitForBackoff(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	for name, c := range map[string]struct {
		silent bool
		away   []time.Duration
	}{
		"its port is closed": {false, []time.Duration{0, 30 * time.Second, 33 * time.Second}},
		"its host is silent": {true, []time.Duration{30 * time.Second, 155 * time.Second}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				nodes := clustertest.New(t, 3)
				node := nodes.Followers()[0]
				for _, away := range c.away {
					resume := func() {}
					if c.silent {
						resume = nodes.Pause(node)
					}
					nodes.Kill(node)
					nodes.Write(put("x", away.String()))
					<-time.After(away)
					nodes.Start(node)
					resume()
					began := time.Now()
					expect(t, node, "x", away.String())
					if waited := time.Since(began); waited > 500*time.Millisecond {
						t.Errorf("after %v away the first read took %v", away, waited)
					}
				}
			})
		})
	}
}
