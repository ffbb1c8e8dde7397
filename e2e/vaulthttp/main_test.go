//go:build accept && linux

// Package vaulthttp proves the HTTP edge beside the gRPC edge, against real processes.
package vaulthttp

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

type fields = map[string]any

// send makes a request and returns the status and the body.
func send(ctx context.Context, c *http.Client, method, url, token string, body []byte) (int, []byte, error) {
	r, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	if method == http.MethodPatch {
		r.Header.Set("Content-Type", "application/merge-patch+json")
	}
	if token != "" {
		r.Header.Set("X-Vault-Token", token)
	}
	a, err := c.Do(r)
	if err != nil {
		return 0, nil, err
	}
	defer func() { _ = a.Body.Close() }()
	text, err := io.ReadAll(a.Body)
	return a.StatusCode, text, err
}

// must is send for what an honest operator does. It returns the parsed answer.
func must(t testing.TB, c *http.Client, n *harness.Node, token, method, path string, input fields) (out fields) {
	t.Helper()
	body, err := json.Marshal(input)
	if err != nil {
		t.Fatal(err)
	}
	status, text, err := send(t.Context(), c, method, n.HTTP()+"/v1/"+path, token, body)
	if err != nil || status/100 != 2 {
		t.Fatalf("%s %s answers %d %s: %v", method, path, status, text, err)
	}
	if len(text) > 0 {
		if err := json.Unmarshal(text, &out); err != nil {
			t.Fatal(err)
		}
	}
	return out
}

func dig(from fields, path ...string) string {
	for _, p := range path[:len(path)-1] {
		from, _ = from[p].(fields)
	}
	s, _ := from[path[len(path)-1]].(string)
	return s
}
