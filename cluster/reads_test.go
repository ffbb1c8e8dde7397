package cluster_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/cluster/wire"
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func put(name, value string) fsm.Txn {
	return fsm.Txn{Changes: []fsm.Change{{Name: fsm.Open(name), Value: []byte(value)}}}
}

func get(t testing.TB, n *clustertest.Node, name string) (string, error) {
	s, _, err := n.View(t.Context())
	if err != nil {
		return "", err
	}
	r, _ := s.Get(fsm.Open(name))
	return string(r.Value), nil
}

// expect waits until a node can read, and then wants the value at once.
func expect(t testing.TB, n *clustertest.Node, name, want string) {
	t.Helper()
	testwait.Eventually(t, func() error {
		got, err := get(t, n, name)
		if err == nil && got != want {
			t.Fatalf("%s reads %q after %q was written", n.ID, got, want)
		}
		return err
	})
}

func TestEveryNodeReadsWhatWasWritten(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 5)
		for i := range 20 {
			c.Write(put("x", fmt.Sprint(i)))
			for _, n := range c.Nodes {
				expect(t, n, "x", fmt.Sprint(i))
			}
		}
	})
}

// A read that came between the opening of a node and its first question was refused, as if the node
// had ended.
func TestReadsWaitForANodeThatStarts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var opened cluster.Config
		c := clustertest.New(t, 1, func(cfg *cluster.Config) { opened = *cfg })
		c.Write(put("x", "1"))
		old := c.Nodes[0]
		c.Stop(old)
		opened.FSM, opened.Network = fsm.New(fsm.Options{Fatal: opened.Fatal}), c.Net.Join(old.ID)
		node, err := cluster.Open(opened)
		if err != nil {
			t.Fatal(err)
		}
		read := make(chan error, 1)
		go func() {
			_, _, err := node.View(t.Context())
			read <- err
		}()
		synctest.Wait()
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- node.Run(ctx) }()
		if err := <-read; err != nil {
			t.Error(err)
		}
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// A leader that has been replaced without knowing it gets answers to heartbeats that it sent
// before. They say that it leads, and were true when they were sent. A read that begins now must
// not believe them.
func TestDeposedLeaderDoesNotBelieveLateAnswers(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(cfg *cluster.Config) {
			cfg.Election = 10 * time.Second
			cfg.DisableReadChecks() // a pending check would receive the late responses instead of our read
		})
		c.Write(put("x", "old"))
		old, next := c.Leader(), c.Followers()[0]

		// The answers to the heartbeats under way stay away, and so does whatever would tell of a
		// new leader.
		answers := c.Net.Hold(wiretest.Lane{To: old.ID, Protocol: wire.Messages, Kind: wiretest.Answers})
		c.Net.Hold(wiretest.Lane{To: old.ID, Protocol: wire.Messages, Kind: wiretest.Requests})
		<-time.After(2500 * time.Millisecond) // a heartbeat is sent every 1 to 2 s
		next.Stand(t.Context())
		testwait.Eventually(t, func() error {
			_, err := next.Propose(t.Context(), put("x", "new"))
			return err
		})
		if !old.IsLeader() {
			t.Fatal("the old leader knows already; the test shows nothing")
		}
		time.AfterFunc(50*time.Millisecond, answers)
		time.AfterFunc(500*time.Millisecond, c.Net.Heal)
		expect(t, old, "x", "new")
	})
}

// By G3, a node that reaches no majority answers nothing, whoever it is.
func TestNodeCutOffAnswersNothing(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		c.Write(put("x", "old"))
		for _, cut := range []*clustertest.Node{c.Followers()[0], c.Leader()} {
			expect(t, cut, "x", "old")
			c.Net.Isolate(cut.ID)
			began := time.Now()
			if got, err := get(t, cut, "x"); !fault.Is(err, fault.Unavailable) {
				t.Errorf("%s, cut off, reads %q, %v", cut.ID, got, err)
			}
			if took := time.Since(began); took > 8*time.Second {
				t.Errorf("%s, cut off, took %v to say so", cut.ID, took)
			}
			c.Net.Heal()
			expect(t, cut, "x", "old")
		}
	})
}
