package cluster_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// The times here are virtual: what the timeouts cost, without processor and disk.
func TestWritesGoOnWithoutTheLeader(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	for name, test := range map[string]struct {
		leave func(*clustertest.Cluster, *clustertest.Node)
		gap   time.Duration
	}{
		"stopped": {(*clustertest.Cluster).Stop, 200 * time.Millisecond},
		"killed":  {(*clustertest.Cluster).Kill, time.Second},
		"silent":  {func(c *clustertest.Cluster, n *clustertest.Node) { c.Pause(n) }, 4 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.New(t, 3)
				rest := c.Followers()
				began := time.Now()
				go test.leave(c, c.Leader())
				testwait.Eventually(t, func() (err error) {
					for _, n := range rest {
						if _, err = n.Propose(t.Context(), put("x", "1")); err == nil {
							return nil
						}
					}
					return err
				})
				gap := time.Since(began)
				t.Logf("no writes for %v", gap)
				if gap > test.gap {
					t.Errorf("no writes for %v", gap)
				}
				c.Net.Heal()
				synctest.Wait()
			})
		})
	}
}

// The answer can be lost with the old leader. Clients then ask again, so a transfer to the leader
// is no error.
func TestTransfer(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		to := c.Followers()[1]
		if got, err := c.Leader().Transfer(t.Context(), "n3"); err != nil || got != to.ID || c.Leader() != to {
			t.Errorf("transfer to %s: %s, %v; %s leads", to.ID, got, err, c.Leader().ID)
		}
		if got, err := to.Transfer(t.Context(), "n3"); err != nil || got != to.ID {
			t.Errorf("the same transfer again: %s, %v", got, err)
		}
		if _, err := to.Transfer(t.Context(), "n9"); !fault.Is(err, fault.NotFound) {
			t.Errorf("transfer to nobody: %v", err)
		}
		if _, err := c.Followers()[0].Transfer(t.Context(), ""); !fault.Is(err, fault.Unavailable) {
			t.Errorf("transfer by a follower: %v", err)
		}
		if got, err := to.Transfer(t.Context(), ""); err != nil || got == to.ID {
			t.Errorf("transfer to anybody: %s, %v", got, err)
		}
		c.Write(put("x", "1"))
	})
}

// A node that knew its successor and still took writes failed them, and saw no reason to retry.
func TestNodeThatKnowsItsSuccessorTakesNoWrites(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		resume := make(chan struct{})
		holdEndOfTerm := func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.MessageKey && a.Value.String() == "no longer the leader" {
				<-resume
			}
			return a
		}
		c := clustertest.New(t, 3, func(cfg *cluster.Config) {
			cfg.Logger = slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{ReplaceAttr: holdEndOfTerm}))
		})
		defer close(resume)
		former := c.Leader()
		if successor, err := former.Transfer(t.Context(), ""); err != nil || former.IsLeader() {
			t.Errorf("after the transfer to %q (%v), IsLeader of the former leader is %t", successor, err, former.IsLeader())
		}
	})
}

// Clients repeat what had no effect, and must ask a person about the rest. A transfer leaves no
// such rest. A stream that ended with an earlier term is no sign of death in the next.
func TestTransferUnderLoad(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 5)
		for i, n := range c.Nodes {
			c.Net.Delay(wiretest.Lane{To: n.ID}, time.Duration(i)*time.Millisecond)
		}
		ctx, stop := context.WithCancel(t.Context())
		var clients sync.WaitGroup
		for i := range 12 {
			clients.Go(func() {
				for ctx.Err() == nil {
					if _, err := c.Nodes[i%5].Propose(context.WithoutCancel(ctx), put("x", "1")); fault.Is(err, fault.Unknown) {
						t.Error(err)
					}
					<-time.After(time.Duration(i+1) * 100 * time.Microsecond)
				}
			})
		}
		for range 20 {
			if _, err := c.Leader().Transfer(t.Context(), ""); err != nil {
				t.Error(err)
			}
		}
		stop()
		clients.Wait()
	})
}

// sealed makes the nodes in it not ready.
type sealed struct{ sync.Map }

func (s *sealed) option(cfg *cluster.Config) {
	id := cfg.ID
	cfg.Ready = func() bool { _, sealed := s.Load(id); return !sealed }
}

func TestSealedLeaderHandsOver(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var s sealed
		c := clustertest.New(t, 3, s.option)
		old := c.Leader()
		s.Store(old.ID, true)
		testwait.Within(t, time.Second, func() error {
			if old.IsLeader() {
				return fault.New(fault.Internal, "%s still leads", old.ID)
			}
			return nil
		})
		// Where all are sealed, one leads all the same: unsealing needs it.
		for _, n := range c.Nodes {
			s.Store(n.ID, true)
		}
		<-time.After(2 * time.Second)
		leader := c.Leader()
		<-time.After(10 * time.Second)
		if c.Leader() != leader {
			t.Errorf("%s lost the lead to %s", leader.ID, c.Leader().ID)
		}
		// The first one that is unsealed takes over.
		s.Delete(old.ID)
		testwait.Within(t, 2*time.Second, func() error {
			if !old.IsLeader() {
				return fault.New(fault.Internal, "%s does not lead", old.ID)
			}
			return nil
		})
	})
}

// A leader whose disk was full refused the writes of all clients and went on leading, though others
// had room.
func TestLeaderWithAFullDiskHandsOver(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var full sync.Map
		c := clustertest.New(t, 3, func(cfg *cluster.Config) {
			id := cfg.ID
			cfg.Full = func() bool { _, full := full.Load(id); return full }
		})
		// next waits for a leader with room on its disk, and for whether the cluster takes writes.
		next := func(writes bool) (leader *clustertest.Node) {
			t.Helper()
			testwait.Within(t, 10*time.Second, func() error {
				leader = c.Leader()
				_, itself := full.Load(leader.ID)
				return errorIf(itself || leader.Full() == writes, fmt.Sprintf("%s leads, itself full: %v, takes writes: %v", leader.ID, itself, !leader.Full()))
			})
			return leader
		}
		first := c.Leader()
		full.Store(first.ID, true)
		second := next(true)
		// The third has room, but writes need a majority: the others would end once they have used
		// up what they set aside.
		full.Store(second.ID, true)
		third := next(false)
		full.Store(third.ID, true)
		<-time.After(time.Minute)
		if c.Leader() != third {
			t.Errorf("nobody has room, and %s hands over to %s", third.ID, c.Leader().ID)
		}
		full.Delete(first.ID)
		full.Delete(second.ID)
		next(true)
	})
}

// Each transfer request restarted the timer of the leader's health checks. A client that retried
// more often than that made every member look unreachable, so its retries never succeeded.
func TestRetriedTransfersDoNotPostponeHealthChecks(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		leader, follower := c.Leader(), c.Followers()[0]
		for range 100 {
			if _, err := leader.Transfer(t.Context(), "missing"); !fault.Is(err, fault.NotFound) {
				t.Fatal(err)
			}
			<-time.After(50 * time.Millisecond)
		}
		if _, err := leader.Transfer(t.Context(), follower.ID); err != nil {
			t.Error(err)
		}
	})
}
