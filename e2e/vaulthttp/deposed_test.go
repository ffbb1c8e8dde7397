//go:build accept && linux

package vaulthttp

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// soleWrite is the only request that writes to its path.
type soleWrite struct {
	path string
	// status is 0 if the connection broke.
	status int
	body   []byte
	// interrupted says that the write went to the leader, and ended after its pause began.
	interrupted bool
}

// A paused leader wakes up with entries in its log that its successor has committed or discarded.
// It stores no answers for its own clients, so only its log tells it which.
func TestWritesAtADeposedLeaderTakeEffectOnce(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{})
	web := c.HTTP(c.Nodes[0])
	rounds, total, interrupted := testsize.Rounds(20, 2), 0, map[int]int{}
	for round := range rounds {
		c.AwaitReady()
		for _, w := range writeAcrossAPause(t, c, web, round) {
			w.check(t, web)
			if total++; w.interrupted {
				interrupted[w.status]++
			}
		}
	}
	if interrupted[http.StatusOK] == 0 {
		t.Errorf("no write succeeded across a pause; by status: %v", interrupted)
	}
	harness.Report(t, "an acknowledged write makes one version, a rejected one none, and no write two",
		"%d pauses of the leader under %d writes; the interrupted writes by status: %v", rounds, total, interrupted)
}

// writeAcrossAPause writes through all nodes, and pauses the leader until another node leads.
func writeAcrossAPause(t *testing.T, c *harness.Cluster, web harness.Caller, round int) []soleWrite {
	old := c.Leader()
	others := c.Client(c.Others(old)...).KV("")
	targets := append(slices.Repeat([]*harness.Node{old}, 12), slices.Repeat(c.Others(old), 2)...)
	writes := make([][]soleWrite, len(targets))
	var writers sync.WaitGroup
	var done atomic.Int64
	var acknowledged sync.Map // by node
	var paused, stop atomic.Bool
	defer writers.Wait()
	defer stop.Store(true)
	for writer, n := range targets {
		writers.Go(func() {
			for i := 0; !stop.Load(); i++ {
				w := soleWrite{path: fmt.Sprintf("secret/data/%d/%d/%d", round, writer, i)}
				r, _ := web.At(n).Try(t.Context(), "write", w.path, []byte(`{"data":{"a":"b"}}`))
				w.status, w.body, w.interrupted = r.Status, r.Body, n == old && paused.Load()
				writes[writer] = append(writes[writer], w)
				done.Add(1)
				if w.status == http.StatusOK {
					acknowledged.Store(n, true)
				}
			}
		})
	}
	testwait.Within(t, 2*time.Minute, func() error {
		if n := done.Load(); n < 100 {
			return fmt.Errorf("%d writes are done", n)
		}
		for _, n := range c.Nodes {
			if _, ok := acknowledged.Load(n); !ok {
				return fmt.Errorf("%s has acknowledged no write", n.ID)
			}
		}
		return nil
	})
	old.Pause()
	defer old.Resume()
	paused.Store(true)
	testwait.Within(t, 2*time.Minute, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err := others.Put(ctx, "elected", client.Bytes([]byte("yes")))
		return err
	})
	stop.Store(true)
	old.Resume()
	writers.Wait()
	return slices.Concat(writes...)
}

// check compares the response with what is stored. The creation time identifies the response.
func (w *soleWrite) check(t *testing.T, web harness.Caller) {
	type version struct {
		Version int
		Created string `json:"created_time"`
	}
	var stored struct{ Metadata version }
	testwait.Within(t, 2*time.Minute, func() error {
		if r, err := web.Try(t.Context(), "read", w.path, nil, &stored); r.Status != http.StatusNotFound {
			return err
		}
		return nil
	})
	got, ok := stored.Metadata, false
	switch w.status {
	case http.StatusOK:
		var response struct{ Data version }
		ok = json.Unmarshal(w.body, &response) == nil && got.Version == 1 && response.Data == got
	case http.StatusConflict, 0:
		ok = got.Version <= 1
	default:
		ok = got.Version == 0
	}
	if !ok {
		t.Errorf("the write to %s returned %d %s, but the secret is at %+v", w.path, w.status, w.body, got)
	}
}
