package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"

	"github.com/conclave-secrets/conclave/client"
)

// A repetition took the newest token. Idempotency keys are kept by identity, so the write could
// take effect twice.
func TestRepetitionKeepsTheTokenOfAnUnknownAttempt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var issued atomic.Int32
		config := client.Config{TokenSource: func() (string, error) { return fmt.Sprint("t", issued.Add(1)), nil }}
		cluster := newFakeCluster(t)
		unsure := cluster.node(func(context.Context, call) (any, error) {
			return nil, refusal(codes.Unknown, "unknown", "the leader was lost")
		})
		strict := cluster.node(func(context.Context, call) (any, error) {
			return nil, refusal(codes.Unauthenticated, "unauthenticated", "the token has expired")
		})
		if _, err := cluster.client(config, unsure, strict).KV("").Put(t.Context(), "a", client.Bytes(nil)); !errors.Is(err, client.ErrUnknown) {
			t.Errorf("the write ends with %v", err)
		}
		first := unsure.seen()[0].Header["authorization"]
		if later := strict.seen(); len(first) != 1 || len(later) != 1 || !slices.Equal(later[0].Header["authorization"], first) {
			t.Errorf("after %v came %v", first, later)
		}
	})
}
