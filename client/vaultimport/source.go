package vaultimport

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/backoff"
)

// Source is a server that speaks Vault's HTTP API.
type Source struct {
	// Address is its URL, such as https://vault.example.com:8200.
	Address string
	// Token may read what is to be copied: list and read on the mounts, read on sys/mounts,
	// sys/auth and sys/policies.
	Token string
	// Namespace is the one to read; empty is the root.
	Namespace string
	// HTTP is the client to use, with the authority of the server's certificate.
	HTTP *http.Client

	answered atomic.Bool
}

const (
	maxAnswer = 64 << 20
	patience  = 30 * time.Second
)

// read returns the data of an answer, nil when there is nothing. What a passing fault has spoilt is
// read again for a while, unless the source has never answered: then the address is wrong.
func (s *Source) read(ctx context.Context, path, query string) (json.RawMessage, error) {
	response, err := s.request(ctx, path, query, nil)
	return response.Data, err
}

// envelope is a response. It is empty for status 404.
type envelope struct {
	Data json.RawMessage
	Auth struct {
		Token string `json:"client_token"`
	}
	// These are from the responses without a data field.
	ClusterID string `json:"cluster_id"`
	Issuer    string
	Keys      json.RawMessage
}

// clusterID returns "" if the source does not tell it.
func (s *Source) clusterID(ctx context.Context) (string, error) {
	root := &Source{Address: s.Address, HTTP: s.HTTP}
	root.answered.Store(s.answered.Load())
	response, err := root.request(ctx, "sys/seal-status", "", nil)
	if errors.Is(err, errForbidden) || engine.CheckItemName(response.ClusterID) != nil && err == nil {
		return "", nil
	}
	return response.ClusterID, err
}

// origin returns the address without credentials.
func (s *Source) origin() string {
	u, err := url.Parse(s.Address)
	if err != nil {
		return ""
	}
	return u.Scheme + "://" + u.Host
}

// request sends a POST if there is an input, which must be safe to repeat.
func (s *Source) request(ctx context.Context, path, query string, input any) (envelope, error) {
	began := time.Now()
	pauses := backoff.Pauses{First: 100 * time.Millisecond, Max: patience}
	for failures := 1; ; failures++ {
		data, again, err := s.try(ctx, (&url.URL{Path: "/v1/" + path, RawQuery: query}).String(), input)
		if !again || !s.answered.Load() || time.Since(began) > patience {
			return data, err
		}
		select {
		case <-ctx.Done():
			return envelope{}, ctx.Err()
		case <-time.After(pauses.After(failures)):
		}
	}
}

// list returns the names at a path. Folders end with a slash.
func (s *Source) list(ctx context.Context, path string) ([]string, error) {
	data, err := s.read(ctx, strings.TrimSuffix(path, "/"), "list=true")
	if err != nil || data == nil {
		return nil, err
	}
	var names struct{ Keys []string }
	err = json.Unmarshal(data, &names)
	return names.Keys, err
}

// checkNamespace refuses a namespace at a source that knows none: it would answer with what is in
// its root.
func (s *Source) checkNamespace(ctx context.Context) error {
	if s.Namespace == "" {
		return nil
	}
	nowhere := &Source{Address: s.Address, Token: s.Token, HTTP: s.HTTP, Namespace: strings.Trim(s.Namespace, "/") + "/" + strings.ToLower(rand.Text())}
	if mounts, _ := nowhere.read(ctx, "sys/mounts", ""); mounts != nil {
		return errors.New("the source does not support namespaces and ignores the one given: omit --from-namespace and unset VAULT_NAMESPACE")
	}
	return nil
}

// errForbidden is the source's refusal.
var errForbidden = errors.New("the source token has no permission to read this")

var errStatus = errors.New("the source returned status")

func (s *Source) try(ctx context.Context, path string, input any) (data envelope, again bool, err error) {
	method, content := http.MethodGet, json.RawMessage(nil)
	if input != nil {
		method, content = http.MethodPost, asJSON(input)
	}
	r, err := http.NewRequestWithContext(ctx, method, strings.TrimSuffix(s.Address, "/")+path, bytes.NewReader(content))
	if err != nil {
		return data, false, errors.New("the source address must be a URL such as https://vault.example.com:8200")
	}
	r.Header.Set("X-Vault-Token", s.Token)
	r.Header.Set("X-Vault-Request", "true")
	if s.Namespace != "" {
		r.Header.Set("X-Vault-Namespace", s.Namespace)
	}
	caller := *s.HTTP
	caller.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse } // the token would go along
	a, err := caller.Do(r)
	if untrusted := new(tls.CertificateVerificationError); errors.As(err, &untrusted) {
		return data, false, fmt.Errorf("the source's certificate is not trusted; specify its CA certificate with --ca or VAULT_CACERT: %w", untrusted.Err)
	}
	if err != nil {
		return data, true, fmt.Errorf("the source cannot be reached: %w", err)
	}
	defer func() { _ = a.Body.Close() }()
	s.answered.Store(true)
	body, err := io.ReadAll(io.LimitReader(a.Body, maxAnswer))
	switch {
	case err != nil:
		return data, true, fmt.Errorf("the source's response is incomplete: %w", err)
	case a.StatusCode == http.StatusNotFound:
		return data, false, nil
	case a.StatusCode == http.StatusForbidden:
		return data, false, errForbidden
	case a.StatusCode/100 == 3:
		return data, false, fmt.Errorf("the source redirects to %q; if that is its leader, specify the leader with --url", a.Header.Get("Location"))
	case a.StatusCode/100 != 2:
		return data, a.StatusCode == http.StatusTooManyRequests || a.StatusCode >= 500, fmt.Errorf("%w %d for %s", errStatus, a.StatusCode, path)
	}
	if json.Unmarshal(body, &data) != nil {
		return data, false, errors.New("the source does not serve Vault's API at this address")
	}
	if string(data.Data) == "null" {
		data.Data = nil
	}
	return data, false, nil
}
