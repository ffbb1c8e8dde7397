package vaulthttp_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/kv"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/server/features"
	"github.com/conclave-secrets/conclave/transport/vaulthttp"
)

// losing is a node that loses its place as the leader with its next commit, if lost is set. The
// commit takes effect, but nobody hears of it.
type losing struct {
	*coretest.Node
	lost bool
	// after is what the node says from then on.
	after, now error
	// asked counts how often a request wanted to know whether the node serves: up to twice.
	asked int
	peers leader
}

func (n *losing) Propose(ctx context.Context, txn fsm.Txn) (fsm.Verdict, error) {
	v, err := n.Node.Propose(ctx, txn)
	if err == nil && n.lost {
		n.lost, n.now = false, n.after
		err = fault.Wrap(committedAt(v.Revision), fault.Unknown, "the leader changed meanwhile")
	}
	return v, err
}

// committedAt stands in for cluster.Undecided.
type committedAt uint64

func (committedAt) Error() string { return "leadership lost" }

func (c committedAt) Await(context.Context) (uint64, bool, error) { return uint64(c), true, nil }

// atLeaderAndFollower runs a test on an edge that takes writes itself, and on one that forwards
// them.
func atLeaderAndFollower(t *testing.T, test func(*testing.T, *edge)) {
	for name, away := range map[string]bool{"at the leader": false, "at a follower": true} {
		t.Run(name, func(t *testing.T) {
			e := newEdge(t)
			e.node.peers.away = away
			test(t, e)
		})
	}
}

func (n *losing) Serving() error {
	n.asked++
	return n.now
}

// lender has an engine that gives something to who reads, for a while.
func lender() engine.Engine {
	read := engine.Handle(engine.Read, "book", "lend a book", func(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Json, error) {
		call.Lease = &engine.Lease{TTL: time.Hour, Renewable: true}
		return &conclavev1.Json{Object: []byte(`{"title":"a"}`)}, nil
	})
	return engine.Engine{Type: "lender", Routes: engine.Settings(impact.Neutral, []engine.Route{read})}
}

// edge is an HTTP edge over such a node.
type edge struct {
	testing.TB
	*vaulthttp.Server
	node  *losing
	token string
}

func newEdge(t testing.TB) *edge {
	quiet := slog.New(slog.DiscardHandler)
	log, err := audit.Open(audit.Options{Dir: t.TempDir(), Node: "n1"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = log.Close() })
	f := fsm.New(fsm.Options{Logger: quiet})
	n := &losing{Node: &coretest.Node{FSM: f, Clock: time.Now()}}
	c := core.New(core.Config{
		ID: "n1", Incarnation: 1, FSM: f, Audit: log, Engines: []engine.Engine{kv.Engine(), lender(), responder(), stoppedTarget()}, Logger: quiet, Peers: &n.peers,
		Features: features.Config{}.Build,
	})
	n.peers.core = c
	c.Join(n)
	authority, err := ca.New("testcluster", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	init, err := coretest.Init(t.Context(), c, authority)
	if err == nil {
		err = coretest.Unseal(t.Context(), c, init)
	}
	if err != nil {
		t.Fatal(err)
	}
	return &edge{t, &vaulthttp.Server{Core: c, Logger: quiet}, n, init.RootToken}
}

// write answers a client that waits for a while.
func (e *edge) write(wait time.Duration, path, body string) (status int, answer map[string]any) {
	e.Helper()
	return e.call(http.MethodPost, wait, path, body)
}

func (e *edge) call(method string, wait time.Duration, path, body string) (status int, answer map[string]any) {
	e.Helper()
	ctx, cancel := context.WithTimeout(e.Context(), wait)
	defer cancel()
	r := httptest.NewRequestWithContext(ctx, method, "/v1/"+path, strings.NewReader(body))
	r.TLS = new(tls.ConnectionState)
	r.Header.Set("X-Vault-Token", e.token)
	w := httptest.NewRecorder()
	e.ServeHTTP(w, r)
	if err := json.Unmarshal(w.Body.Bytes(), &answer); err != nil && w.Code != http.StatusNoContent {
		e.Fatalf("%s answers %d and no JSON: %s", path, w.Code, w.Body)
	}
	return w.Code, answer
}

// Clients of Vault repeat what a 5xx answers, as it did a write whose leader was lost. So the edge
// itself finds out what has become of it.
func TestWriteOfALostLeaderTakesEffectOnce(t *testing.T) {
	t.Parallel()
	atLeaderAndFollower(t, func(t *testing.T, e *edge) {
		e.node.lost = true
		if status, a := e.write(time.Minute, "secret/data/app", `{"data":{"a":"b"}}`); status != http.StatusOK || at(a, "data.version") != "1" {
			t.Errorf("a write whose leader was lost after the commit answers %d %v", status, a)
		}
		if status, a := e.write(time.Minute, "secret/data/app", `{"data":{"a":"b"}}`); status != http.StatusOK || at(a, "data.version") != "2" {
			t.Errorf("a second, identical write answers %d %v", status, a)
		}
	})
}

// A read that gives a lease answered 503 then. So clients asked again, and nobody knew of the first
// lease.
func TestReadOfALostLeaderGivesOneLease(t *testing.T) {
	t.Parallel()
	atLeaderAndFollower(t, func(t *testing.T, e *edge) {
		e.write(time.Minute, "sys/mounts/lend", `{"type":"lender"}`)
		e.node.lost = true
		status, a := e.call(http.MethodGet, time.Minute, "lend/book", "")
		if status != http.StatusOK || at(a, "data.title") != "a" || at(a, "lease_id") == "<nil>" {
			t.Errorf("a read whose leader was lost after the commit answers %d %v", status, a)
		}
		if _, a := e.call("LIST", time.Minute, "sys/leases/lookup/lend/book", ""); at(a, "data.keys.1") != "<nil>" {
			t.Errorf("one read has the leases %v", a)
		}
	})
}

// What cannot be found out has a status that clients do not repeat: because no leader follows, or
// because the token revoked itself, and the refusal of the second attempt says nothing of the
// first.
func TestUnknownOutcomeIsNotRepeated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		e := newEdge(t)
		_, a := e.write(time.Minute, "auth/token/create", `{}`)
		e.node.peers.away = true
		for _, c := range []struct {
			token, path, body string
			wait              time.Duration
			after             error
		}{
			{at(a, "auth.client_token"), "auth/token/revoke-self", "", time.Minute, nil},
			{e.token, "secret/data/app", `{"data":{"a":"b"}}`, 200 * time.Millisecond, fault.New(fault.Unavailable, "there is no leader")},
		} {
			e.token, e.node.lost, e.node.after = c.token, true, c.after
			status, a := e.write(c.wait, c.path, c.body)
			if status != http.StatusConflict || !strings.Contains(at(a, "errors.0"), "check before you retry it") {
				t.Errorf("a write without a known outcome answers %d %v", status, a)
			}
		}
	})
}

// Each attempt to find out what has become of a write costs audit records and quota, of all the
// writes that were under way. They came twenty times a second, also from those who were told when
// to come back.
func TestUnknownOutcomeIsSeldomAskedFor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			after *fault.Error
			most  int
		}{
			{fault.New(fault.Sealed, "the cluster is sealed"), 14},
			{&fault.Error{Kind: fault.Exhausted, Msg: "too many requests", After: 800 * time.Millisecond}, 7},
		} {
			e := newEdge(t)
			e.node.lost, e.node.after, e.node.peers.away = true, c.after, true
			if status, a := e.write(1500*time.Millisecond, "secret/data/app", `{"data":{"a":"b"}}`); status != http.StatusConflict || e.node.asked > c.most {
				t.Errorf("%v: the node was asked %d times, and answers %d %v", c.after, e.node.asked, status, a)
			}
		}
	})
}
