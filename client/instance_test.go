package client_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"

	"github.com/conclave-secrets/conclave/client"
)

func TestInstanceReportsEveryErrorButADenial(t *testing.T) {
	t.Parallel()
	for reason, want := range map[string]error{"denied": nil, "not_found": client.ErrNotFound, "unimplemented": client.ErrUnimplemented} {
		synctest.Test(t, func(t *testing.T) {
			cluster := newFakeCluster(t)
			node := cluster.node(func(context.Context, call) (any, error) { return nil, refusal(codes.Unknown, reason, "rejected") })
			instance := cluster.client(client.Config{}, node).NewInstance("", "")
			confirmed, signedOff := instance.Confirm(t.Context(), map[string]client.Use{"secret/data/a": {Version: 1}}), instance.SignOff(t.Context())
			if !errors.Is(confirmed, want) || !errors.Is(signedOff, want) || len(node.seen()) != 2 {
				t.Errorf("%s: got %v and %v after %d requests", reason, confirmed, signedOff, len(node.seen()))
			}
		})
	}
}

func TestSubscriptionReportsAServerWithoutSubscriptions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		node := cluster.node(func(context.Context, call) (any, error) { return nil, refusal(codes.NotFound, "not_found", "rejected") })
		s := cluster.client(client.Config{}, node).Subscribe(t.Context())
		defer s.Close()
		s.Want(client.Wanted{Path: "secret/a"})
		if updates := <-s.Updates(); len(updates) != 1 || !errors.Is(updates[0].Err, client.ErrUnimplemented) {
			t.Errorf("got %v", updates)
		}
	})
}
