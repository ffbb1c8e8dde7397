package client_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const quorumService = "conclave.quorum"

// busyNode confirms that it is alive, and takes some time for each write.
func (f *fakeCluster) busyNode(takes time.Duration) *fakeNode {
	n := f.node(func(ctx context.Context, _ call) (any, error) {
		if !sleep.For(ctx, takes) {
			return nil, ctx.Err()
		}
		return put(1), nil
	})
	n.health.SetServingStatus(quorumService, healthv1.HealthCheckResponse_SERVING)
	return n
}

// A slow request was canceled after two seconds and repeated, so overload multiplied itself.
func TestBusyNodeGetsOneAttempt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		a, b := cluster.busyNode(25*time.Second), cluster.busyNode(25*time.Second)
		_, err := cluster.client(client.Config{}, a, b).KV("").Put(t.Context(), "a", client.Bytes(nil))
		if attempts := len(a.seen()) + len(b.seen()); err != nil || attempts != 1 {
			t.Errorf("%d attempts: %v", attempts, err)
		}
	})
}

func TestNodeWithoutQuorumIsLeftInTime(t *testing.T) {
	t.Parallel()
	for name, harm := range map[string]func(*fakeNode){
		"its leader is frozen": func(n *fakeNode) { n.cutOff.Store(true) },
		"it knows that it is cut off": func(n *fakeNode) {
			n.health.SetServingStatus(quorumService, healthv1.HealthCheckResponse_NOT_SERVING)
		},
	} {
		for _, after := range []time.Duration{0, 10 * time.Second} {
			t.Run(name+" after "+after.String(), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					cluster := newFakeCluster(t)
					stuck := cluster.busyNode(time.Hour)
					time.AfterFunc(after, func() { harm(stuck) })
					began := time.Now()
					_, err := cluster.client(client.Config{}, stuck, cluster.busyNode(0)).KV("").Put(t.Context(), "a", client.Bytes(nil))
					if took := time.Since(began) - after; err != nil || took > 2100*time.Millisecond {
						t.Errorf("the node was left after %v: %v", took, err)
					}
				})
			})
		}
	}
}

func TestTimeoutsBoundTheWaitForABusyNode(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		config client.Config
		within time.Duration
	}{
		"RequestTimeout":                {client.Config{RequestTimeout: 5 * time.Second}, 5 * time.Second},
		"RequestTimeout, first attempt": {client.Config{RequestTimeout: time.Second}, time.Second},
		"Timeout":                       {client.Config{Timeout: 5 * time.Second}, 10 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster, began := newFakeCluster(t), time.Now()
				_, err := cluster.client(tt.config, cluster.busyNode(time.Hour), cluster.busyNode(time.Hour)).KV("").Put(t.Context(), "a", client.Bytes(nil))
				if took := time.Since(began); !errors.Is(err, client.ErrUnknown) || took > tt.within {
					t.Errorf("after %v: %v", took, err)
				}
			})
		})
	}
}

func TestRequestTimeoutKeepsTheCause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		alone := cluster.node(func(context.Context, call) (any, error) {
			return nil, refusal(codes.Unavailable, "unavailable", "no leader")
		})
		_, err := cluster.client(client.Config{RequestTimeout: time.Second}, alone, cluster.busyNode(time.Hour)).KV("").Get(t.Context(), "a")
		if !errors.Is(err, client.ErrUnavailable) || !strings.Contains(err.Error(), "no leader") {
			t.Errorf("got %v", err)
		}
	})
}

// A node that had confirmed that it was alive was reported as not responding.
func TestSlowRequestDoesNotBlameTheNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		frozen := cluster.busyNode(time.Hour)
		frozen.cutOff.Store(true)
		for node, want := range map[*fakeNode]string{cluster.busyNode(time.Hour): "is available, but did not finish", frozen: "did not respond"} {
			_, err := cluster.client(client.Config{RequestTimeout: 5 * time.Second}, node).KV("").Put(t.Context(), "a", client.Bytes(nil))
			if !errors.Is(err, client.ErrUnknown) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
	})
}

// These are the CLI's defaults: a busy node may take long, but retries stop after Timeout.
func TestTimeoutLimitsRetriesWithinRequestTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster, config := newFakeCluster(t), client.Config{Timeout: 30 * time.Second, RequestTimeout: 2 * time.Minute}
		if _, err := cluster.client(config, cluster.busyNode(59*time.Second)).KV("").Put(t.Context(), "a", client.Bytes(nil)); err != nil {
			t.Error(err)
		}
		alone := cluster.node(func(context.Context, call) (any, error) {
			return nil, refusal(codes.Unavailable, "unavailable", "no leader")
		})
		began := time.Now()
		_, err := cluster.client(config, alone).KV("").Get(t.Context(), "a")
		if took := time.Since(began); !errors.Is(err, client.ErrUnavailable) || took > 31*time.Second {
			t.Errorf("after %v: %v", took, err)
		}
	})
}

func TestRequestTimeoutSparesStreams(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t)
		out, err := f.client(client.Config{RequestTimeout: time.Second}, f.node(nil)).Sys().RestoreSnapshot(t.Context())
		if err == nil {
			_, err = out.CloseAndRecv()
		}
		if err != nil {
			t.Error(err)
		}
	})
}

// A wrong password was reported as a write that may have taken effect.
func TestRejectedLoginSaysOnlyThat(t *testing.T) {
	t.Parallel()
	const rejected = "invalid username or password"
	for path, login := range map[string]bool{
		"auth/userpass/login/ann": true, "auth/team/approle/login": true,
		"auth/userpass/users/login": false, "auth/approle/role/login/secret-id": false, "secret/login": false,
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster := newFakeCluster(t)
			strict := cluster.node(func(context.Context, call) (any, error) {
				return nil, refusal(codes.Unauthenticated, "unauthenticated", rejected)
			})
			frozen := cluster.busyNode(time.Hour)
			frozen.cutOff.Store(true)
			_, err := cluster.client(client.Config{}, frozen, strict).Generic().Call(t.Context(), &conclavev1.CallRequest{Verb: "write", Path: path})
			if err == nil || (err.Error() == rejected) != login || errors.Is(err, client.ErrUnknown) == login {
				t.Errorf("%s: %v", path, err)
			}
		})
	}
}
