//go:build accept && linux

// Package foundation proves what a cluster promises, against real processes.
package foundation

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// long bounds calls that succeed at once unless something is broken.
func long(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// awaitProgress waits until so many more calls of the load have succeeded.
func awaitProgress(t testing.TB, l *load.Load, calls int) {
	t.Helper()
	goal := l.Done() + calls
	testwait.Within(t, 2*time.Minute, func() error {
		if l.Done() < goal {
			return errors.Join(append([]error{errNoProgress}, last(l.Failures(), 2)...)...)
		}
		return nil
	})
}

func last(all []error, n int) []error { return all[max(0, len(all)-n):] }

type constError string

func (e constError) Error() string { return string(e) }

const errNoProgress = constError("the calls of the load do not succeed")

// mustKeep fails the test unless all acknowledged writes are there, read at each node.
func mustKeep(t testing.TB, c *harness.Cluster, w *load.Writes) {
	t.Helper()
	for _, n := range c.Nodes {
		lost, err := w.Lost(long(t), c.Client(n).KV(""))
		if err != nil {
			t.Fatalf("%s: %v", n.ID, err)
		}
		if len(lost) > 0 {
			t.Fatalf("%s lacks %d of %d acknowledged writes, such as %s", n.ID, len(lost), w.Acknowledged(), lost[0])
		}
	}
}
