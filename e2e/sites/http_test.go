//go:build accept && linux

package sites

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

type fields = map[string]any

// httpClient calls nodes from their own site by Vault's API. Unlike the SDK it repeats nothing, so
// each answer is that of one request to one node. It remembers those that have succeeded.
type httpClient struct {
	*bed
	at map[*harness.Node]*http.Client

	mu      sync.Mutex
	answers []answer
}

type answer struct {
	id, path string
	node     *harness.Node
	span
}

// status is the error of an answer that is no success.
type status int

func (s status) Error() string { return fmt.Sprint("status ", int(s)) }

func newHTTPClient(b *bed) *httpClient {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(b.Config().CA)
	h := &httpClient{bed: b, at: map[*harness.Node]*http.Client{}}
	for _, n := range b.Nodes {
		h.at[n] = &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{
			DialContext: n.Dial, TLSClientConfig: &tls.Config{RootCAs: roots}, MaxIdleConnsPerHost: 8,
		}}
		b.t.Cleanup(h.at[n].CloseIdleConnections)
	}
	return h
}

// anywhere is a call with the root token at a random node.
func (h *httpClient) anywhere(ctx context.Context, method, path string, input fields, into any) error {
	return h.call(ctx, h.Nodes[rand.IntN(len(h.Nodes))], h.RootToken, method, path, input, into)
}

func (h *httpClient) call(ctx context.Context, n *harness.Node, token, method, path string, input fields, into any) error {
	var body []byte
	if input != nil {
		body, _ = json.Marshal(input)
	}
	request, err := http.NewRequestWithContext(ctx, method, n.HTTP()+"/v1/"+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("X-Vault-Token", token)
	began := time.Now()
	r, err := h.at[n].Do(request)
	if err != nil {
		return err
	}
	defer r.Body.Close()
	if body, err = io.ReadAll(r.Body); err != nil {
		return err
	}
	if r.StatusCode >= 300 {
		return fmt.Errorf("%s at %s: %w: %s", path, n.ID, status(r.StatusCode), body)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.answers = append(h.answers, answer{r.Header.Get("X-Request-Id"), request.URL.Path[len("/v1/"):], n, span{began, time.Now()}})
	if into == nil {
		return nil
	}
	return json.Unmarshal(body, into)
}

// must makes a call as the operator, while the cluster is whole.
func (b *bed) must(verb, path string, input fields) (out fields) {
	b.t.Helper()
	k := b.Client()
	defer k.Close()
	text, err := k.Call(b.t.Context(), verb, path, input)
	if err == nil && len(text) > 0 {
		err = json.Unmarshal(text, &out)
	}
	if err != nil {
		b.t.Fatalf("%s %s: %v", verb, path, err)
	}
	return out
}
