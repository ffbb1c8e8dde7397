package vaulthttp_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/admission"
)

// slowClient calls wait wherever a node could wait for the network.
type slowClient struct {
	*httptest.ResponseRecorder
	request io.Reader
	wait    func()
}

func (c slowClient) Read(p []byte) (int, error) {
	c.wait()
	return c.request.Read(p)
}

func (c slowClient) Write(p []byte) (int, error) {
	c.wait()
	return c.ResponseRecorder.Write(p)
}

// Every API of the port waits for the budget, and none holds it while it waits for a client.
func TestLargeRequestsShareTheBudget(t *testing.T) {
	t.Parallel()
	e := newEdge(t)
	e.Console = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, err := io.Copy(io.Discard, r.Body)
		_, _ = fmt.Fprint(w, err)
	})
	takeAll := func() (leave func()) {
		leave, err := e.Core.Budget.Enter(t.Context(), "192.0.2.1", admission.Cost{Values: 1 << 20})
		if err != nil {
			t.Fatalf("a slow client holds a part of the budget: %v", err)
		}
		return leave
	}
	for _, path := range []string{"/v1/secret/data/a", "/aws", "/ui/secrets"} {
		isRejected := func(ctx context.Context, wait func()) bool {
			c := slowClient{httptest.NewRecorder(), strings.NewReader(strings.Repeat("x", 100<<10)), wait}
			e.ServeHTTP(c, httptest.NewRequestWithContext(ctx, http.MethodPost, "https://node"+path, c))
			return strings.Contains(c.Body.String(), "memory limit for decoding")
		}
		if isRejected(t.Context(), func() { takeAll()() }) {
			t.Errorf("%s is rejected by an idle node", path)
		}
		leave := takeAll()
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		if !isRejected(ctx, func() {}) {
			t.Errorf("%s does not wait for the budget", path)
		}
		cancel()
		leave()
	}
}
