//go:build accept && linux

package rotation

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/e2e/harness"
)

// mishap is what a service does the first time that it is asked for a step. Serve does the step,
// and returns the response without sending it.
type mishap struct {
	step string
	do   func(w http.ResponseWriter, r *http.Request, serve func() string)
}

var mishaps = map[string]mishap{
	"fails": {"set", func(w http.ResponseWriter, _ *http.Request, serve func() string) {
		serve()
		w.WriteHeader(http.StatusInternalServerError)
	}},
	"times-out": {"set", func(_ http.ResponseWriter, r *http.Request, _ func() string) { <-r.Context().Done() }},
	"answers-late": {"create", func(w http.ResponseWriter, r *http.Request, _ func() string) {
		<-r.Context().Done()
		_, _ = io.WriteString(w, `{"pending": {"password": "late"}}`)
	}},
	"answers-twice": {"set", func(w http.ResponseWriter, _ *http.Request, serve func() string) {
		body := serve()
		if c, _, err := http.NewResponseController(w).Hijack(); err == nil { // the second must not count for the next step
			_, _ = fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%sHTTP/1.1 409 Conflict\r\nContent-Length: 0\r\n\r\n", len(body), body)
			_ = c.Close()
		}
	}},
}

// unreliable is a target that has one mishap.
type unreliable struct {
	target
	mishap
	happened atomic.Bool
}

func (u *unreliable) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	r.Body = io.NopCloser(bytes.NewReader(body))
	serve := func() string {
		response := httptest.NewRecorder()
		u.target.ServeHTTP(response, r)
		return response.Body.String()
	}
	if bytes.Contains(body, []byte(`"step":"`+u.step+`"`)) && !u.happened.Swap(true) {
		u.do(w, r, serve)
		return
	}
	u.target.ServeHTTP(w, r)
}

// TestUnreliableServices takes a minute: services have 30 seconds, and a pause follows a failure.
func TestUnreliableServices(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Profile: harness.Production, Nodes: 1})
	k, services := &kept{T: t, Cluster: c, api: c.GRPC()}, map[string]*unreliable{}
	for name, m := range mishaps {
		services[name] = &unreliable{target: target{password: "first"}, mishap: m}
		server := httptest.NewServer(services[name])
		t.Cleanup(server.Close)
		k.must("write", "sys/webhooks/"+name, map[string]any{"url": server.URL, "allow_loopback": true})
		k.store(name, &conclavev1.RotationPolicy{Rotator: "webhook", Webhook: name})
		if _, err := k.api.SDK.Rotation().Rotate(t.Context(), "secret/"+name, nil); err != nil {
			t.Fatal(err)
		}
	}
	for name, service := range services {
		k.await(name)
		current, version := k.current(name)
		if !service.happened.Load() || version != 2 || current != service.takes() || current == "late" {
			t.Errorf("a service that %s: it has done so: %v; version %d; the target takes it: %v", name, service.happened.Load(), version, current == service.takes())
		}
	}
}
