package vaulthttp_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// leader lets one core play both parts: while away is set, the node is a follower, and it leads for
// the time of each request that it forwards.
type leader struct {
	core.Peers
	core      *core.Core
	away      bool
	forwarded int
}

func (l *leader) Forward(ctx context.Context, _ string, message *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
	l.away = false
	defer func() { l.away, l.forwarded = true, l.forwarded+1 }()
	return l.core.Forwarded(ctx, message)
}

func (n *losing) IsLeader() bool { return !n.peers.away }

func (n *losing) Leader() string {
	if n.peers.away {
		return "n2.1"
	}
	return n.Node.Leader()
}

// responder is an engine with raw routes that describe the request.
func responder() engine.Engine {
	raw := engine.Raw{
		RequestHeaders: []string{"Accept"}, ResponseHeaders: []string{"Link"}, Tail: true,
		Error: func(status int, message string) *conclavev1.RawResponse {
			return &conclavev1.RawResponse{Status: uint32(status), ContentType: "application/problem+json", Body: []byte(message)}
		},
	}
	echo := func(_ context.Context, _ *engine.Call, in *conclavev1.RawRequest) (*conclavev1.RawResponse, error) {
		if in.Tail == "missing" {
			return nil, fault.New(fault.NotFound, "no such order")
		}
		out := &conclavev1.RawResponse{Status: 201, ContentType: "application/x-der", Body: fmt.Appendf(nil, "%s|%s|%s|%s", in.Method, in.ContentType, in.Tail, in.Body)}
		for _, h := range in.Headers {
			out.Headers = append(out.Headers, &conclavev1.RawHeader{Name: "Link", Value: h.Value})
		}
		return out, nil
	}
	batch := engine.Handle(engine.Write, "batch", "x", func(_ context.Context, _ *engine.Call, in *conclavev1.Json) (*conclavev1.Json, error) { return in, nil })
	return engine.Engine{Type: "responder", Routes: engine.Settings(impact.Neutral, []engine.Route{
		engine.HandleRaw(engine.Read, "ocsp/*", "x", raw, echo), engine.HandleRaw(engine.Write, "ocsp/*", "x", raw, echo),
		engine.HandleRaw(engine.Read, "public/*", "x", raw, echo).AsPublic(), engine.HandleRaw(engine.Write, "public/*", "x", raw, echo).AsPublic(),
		batch.InVault(engine.Vault{Status: func(proto.Message) int { return http.StatusBadRequest }}),
	})}
}

func TestRawExchangesThroughAFollower(t *testing.T) {
	t.Parallel()
	e := newEdge(t)
	e.write(time.Minute, "sys/mounts/pki", `{"type":"responder"}`)
	e.node.peers.away = true
	const der, problem = "application/x-der", "application/problem+json"
	for _, c := range []struct {
		method, path, token, body string
		status, forwarded         int
		kind, want                string
	}{
		{"POST", "pki/ocsp", e.token, " \x30\x82\xff\n", 201, 1, der, "POST|a/b|| \x30\x82\xff\n"},
		{"GET", "pki/ocsp/MF//a+b%2F../=/", e.token, "", 201, 0, der, "GET|a/b|MF//a+b/../=/|"},
		{"HEAD", "pki/ocsp", e.token, "", 201, 0, der, "HEAD|a/b||"},
		{"GET", "pki/ocsp/missing", e.token, "", 404, 0, problem, "no such order"},
		{"POST", "pki/ocsp", "", "", 403, 1, problem, "permission denied"},
		{"GET", "pki/ocsp/%ff", e.token, "", 400, 0, problem, "UTF-8"},
		{"POST", "pki/ocsp", e.token, strings.Repeat("x", engine.MaxRawBody+1), 413, 0, problem, "limited to 65536 bytes"},
		{"HEAD", "secret/data/a", e.token, "", 405, 0, "application/json", "HTTP method"},
		{"POST", "pki/batch", e.token, `{"results":[1]}`, 400, 1, "application/json", `"data":{"results":[1]}`},
	} {
		e.node.peers.forwarded = 0
		r := httptest.NewRequestWithContext(t.Context(), c.method, "/v1/"+c.path, strings.NewReader(c.body))
		r.TLS, r.Header = new(tls.ConnectionState), http.Header{"X-Vault-Token": {c.token}, "Content-Type": {"a/b"}, "Accept": {"1", "2"}, "Cookie": {"c"}}
		w := httptest.NewRecorder()
		e.ServeHTTP(w, r)
		if w.Code != c.status || w.Header().Get("Content-Type") != c.kind || !strings.Contains(w.Body.String(), c.want) || e.node.peers.forwarded != c.forwarded {
			t.Errorf("%s %s: %d %v %q, forwarded %d times", c.method, c.path, w.Code, w.Header(), w.Body, e.node.peers.forwarded)
		}
		if links := fmt.Sprint(w.Header()["Link"]); c.kind == der && (links != "[1 2]" || w.Body.String() != c.want) {
			t.Errorf("%s %s: the links are %s and the body is %q", c.method, c.path, links, w.Body)
		}
	}
}
