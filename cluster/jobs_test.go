package cluster_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// watched is a job that keeps a diary.
type watched struct {
	mu   sync.Mutex
	runs map[string]uint64 // where it runs, and in which term
}

func (w *watched) job(id string) cluster.Job {
	return cluster.Job{Name: "watched", Run: func(ctx context.Context, term uint64) error {
		w.mu.Lock()
		if w.runs == nil {
			w.runs = map[string]uint64{}
		}
		w.runs[id] = term
		w.mu.Unlock()
		<-ctx.Done()
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.runs, id)
		return ctx.Err()
	}}
}

func (w *watched) where() (id string, term uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, term = range w.runs {
	}
	return id, term
}

func TestJobsFollowTheLeader(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var w watched
		var s sealed
		c := clustertest.New(t, 3, s.option, func(cfg *cluster.Config) { cfg.Jobs = []cluster.Job{w.job(cfg.ID)} })
		for range 5 {
			leader := c.Leader()
			testwait.Eventually(t, func() error {
				if id, term := w.where(); id != leader.ID || term != leader.Term() {
					return errors.New("the job runs at " + id)
				}
				return nil
			})
			if _, err := leader.Transfer(t.Context(), ""); err != nil {
				t.Fatal(err)
			}
		}
		for _, n := range c.Nodes {
			s.Store(n.ID, true)
		}
		<-time.After(time.Second)
		if id, _ := w.where(); id != "" {
			t.Errorf("the job runs at %s, which is sealed", id)
		}
	})
}

func TestFailingJobIsRepeatedAndReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var runs atomic.Int64
		fail := func(context.Context, uint64) error {
			switch runs.Add(1) {
			case 1:
				panic("a secret")
			case 2:
				return errors.New("no luck")
			}
			return nil
		}
		c := clustertest.New(t, 1, func(cfg *cluster.Config) { cfg.Jobs = []cluster.Job{{Name: "shaky", Run: fail}} })
		alarms := strings.Join(c.Nodes[0].Alarms(), "\n")
		if !strings.Contains(alarms, "shaky") || strings.Contains(alarms, "secret") {
			t.Errorf("alarms after a panic: %q", alarms)
		}
		<-time.After(10 * time.Second)
		if got := runs.Load(); got != 3 || len(c.Nodes[0].Alarms()) > 0 {
			t.Errorf("%d runs, then %q", got, c.Nodes[0].Alarms())
		}
	})
}

func TestJobThatDoesNotEndStopsTheProcess(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		release, fatal := make(chan struct{}), make(chan error, 1)
		c := clustertest.New(t, 3, func(cfg *cluster.Config) {
			cfg.Fatal = func(err error) { fatal <- err }
			cfg.Jobs = []cluster.Job{{Name: "deaf", Run: func(context.Context, uint64) error { <-release; return nil }}}
		})
		old := c.Leader()
		began := time.Now()
		if _, err := old.Transfer(t.Context(), ""); err != nil {
			t.Fatal(err)
		}
		// Raft does not wait for the job.
		c.Write(put("x", "1"))
		expect(t, old, "x", "1")
		if err := <-fatal; !strings.Contains(err.Error(), "deaf") || time.Since(began) < 10*time.Second {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		close(release)
	})
}
