package client_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"github.com/conclave-secrets/conclave/client"
)

// A write that failed at a node that was cut off took the stale reads away with it, to nodes that
// could not answer them.
func TestStaleReadsStayWithANodeThatIsCutOff(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t)
		near := f.node(func(ctx context.Context, c call) (any, error) {
			if bound := c.Header["conclave-max-stale"]; len(bound) != 1 || bound[0] != "1m0s" {
				return nil, refusal(codes.Unavailable, "unavailable", "no leader")
			}
			return object(1, `{}`), grpc.SetHeader(ctx, metadata.Pairs("conclave-stale-age", "12.345"))
		})
		far := f.node(func(context.Context, call) (any, error) { return put(2), nil })
		for _, n := range []*fakeNode{near, far} { // so that no survey moves the calls
			n.health.SetServingStatus("", healthv1.HealthCheckResponse_NOT_SERVING)
		}
		kv := f.client(client.Config{}, near, far).KV("")
		var reported time.Duration
		ctx := client.WithStaleReport(client.WithStale(t.Context(), time.Minute), func(age time.Duration) { reported += age })
		const age = 12345 * time.Millisecond
		for range 2 {
			if s, err := kv.Get(ctx, "a"); err != nil || s.Age != age {
				t.Fatal(s, err)
			}
			if _, err := kv.Put(ctx, "a", client.Bytes([]byte("v"))); err != nil {
				t.Fatal(err)
			}
		}
		if reported != 2*age || len(far.seen()) != 2 {
			t.Errorf("ages of %v in all are reported, and %d calls went to the other node", reported, len(far.seen()))
		}
	})
}
