//go:build linux && (faults || lint)

package server_test

import (
	"context"
	"errors"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// For five seconds, a stopped voter counted as reachable. The operator was then told to stop a node
// that the quorum needed.
func TestRemovalRightAfterAVoterStops(t *testing.T) {
	t.Parallel()
	c := start(t, t.TempDir(), 3)
	sys := clienttest.Connect(t, c.Config).Sys()
	c.StopNode(2)
	if _, err := sys.RemoveMember(t.Context(), &conclavev1.RemoveMemberRequest{NodeId: "n2"}); !errors.Is(err, client.ErrPrecondition) {
		t.Fatalf("the removal of a voter that the quorum needs returns %v", err)
	}
	if _, err := sys.RemoveMember(t.Context(), &conclavev1.RemoveMemberRequest{NodeId: "n3"}); err != nil {
		t.Fatal(err)
	}
}

// A voter can also stop just after the removal of another was accepted. The cluster must then go on
// with the removed one until the lost one is gone.
func TestRemovalOfTheWrongNode(t *testing.T) {
	inject.Set("removal-wait")
	defer inject.Set()
	c := start(t, t.TempDir(), 3)
	k := clienttest.Connect(t, c.Config)
	remove := func(node string) {
		t.Helper()
		if _, err := k.Sys().RemoveMember(t.Context(), &conclavev1.RemoveMemberRequest{NodeId: node}); err != nil {
			t.Fatal(err)
		}
	}
	write := func() {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := k.KV("").Put(ctx, "app", client.Bytes([]byte("v"))); err != nil {
			t.Fatalf("the cluster has stopped: %v", err)
		}
	}
	c.StopNode(2)
	remove("n2")
	for began := time.Now(); time.Since(began) < 3*time.Second; { // unauthenticated connections end within a second
		write()
	}
	remove("n3")
	write()
}
