// Package transit is the seal that encrypts with a transit engine of Vault, OpenBao or another
// Conclave cluster.
package transit

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/seal"
)

// Seal implements seal.Wrapper.
type Seal struct {
	Address, Namespace, Mount, KeyName string
	TLS                                cloud.TLSFiles
	// TokenFile has the token. Without it, the seal logs in with its client certificate at the auth
	// method CertAuthPath.
	TokenFile, CertAuthPath string
}

var ciphertextVersion = lazyregexp.New(`^[a-z]+:(v\d+):`)

// Wrap implements seal.Wrapper.
func (s Seal) Wrap(ctx context.Context, seed *secret.Bytes, b seal.Binding) (seal.Wrapped, error) {
	c, err := s.connect(ctx, b.Cluster)
	if err != nil {
		return seal.Wrapped{}, err
	}
	defer c.logout(ctx)
	plaintext := b.Attach(seed)
	defer secret.Wipe(plaintext)
	var out struct{ Data struct{ Ciphertext string } }
	if err := c.post(ctx, path.Join(s.Mount, "encrypt", s.KeyName), map[string][]byte{"plaintext": plaintext}, &out); err != nil {
		return seal.Wrapped{}, err
	}
	version := ciphertextVersion.FindStringSubmatch(out.Data.Ciphertext)
	if version == nil {
		return seal.Wrapped{}, cloud.Malformed(s.Address)
	}
	key := strings.TrimSuffix(s.Address, "/") + path.Join("/v1", s.Namespace, s.Mount, "keys", s.KeyName)
	return seal.Wrapped{Key: key, Version: version[1], Blob: []byte(out.Data.Ciphertext)}, nil
}

// Unwrap implements seal.Wrapper.
func (s Seal) Unwrap(ctx context.Context, w seal.Wrapped, b seal.Binding) (*secret.Bytes, error) {
	c, err := s.connect(ctx, b.Cluster)
	if err != nil {
		return nil, err
	}
	defer c.logout(ctx)
	var out struct{ Data struct{ Plaintext []byte } }
	err = c.post(ctx, path.Join(s.Mount, "decrypt", s.KeyName), map[string]string{"ciphertext": string(w.Blob)}, &out)
	switch {
	case err != nil && c.status == http.StatusBadRequest:
		return nil, fault.New(fault.Invalid, "%s", err)
	case err != nil:
		return nil, err
	case len(out.Data.Plaintext) == 0:
		return nil, cloud.Malformed(s.Address)
	}
	return b.Detach(out.Data.Plaintext)
}

// session is one authenticated use of the server.
type session struct {
	Seal
	transport http.RoundTripper
	token     string
	// status is that of the last response.
	status int
}

var errItself = fault.New(fault.Denied, "the address belongs to this cluster, which cannot unseal itself; use another cluster")

func (s Seal) connect(ctx context.Context, cluster string) (*session, error) {
	transport, err := s.TLS.Transport()
	if err != nil {
		return nil, err
	}
	transport.TLSClientConfig.VerifyConnection = func(state tls.ConnectionState) error {
		if slices.ContainsFunc(state.PeerCertificates[0].URIs, func(u *url.URL) bool { return u.Scheme == "conclave" && u.Host == cluster }) {
			return errItself
		}
		return nil
	}
	c := &session{Seal: s, transport: transport}
	if s.TokenFile != "" {
		c.token, err = cloud.ReadToken(s.TokenFile)
		return c, err
	}
	var out struct {
		Auth struct {
			Token string `json:"client_token"`
		}
	}
	if err := c.post(ctx, path.Join("auth", s.CertAuthPath, "login"), struct{}{}, &out); err != nil {
		return nil, err
	}
	if c.token = out.Auth.Token; c.token == "" {
		return nil, cloud.Malformed(s.Address)
	}
	return c, nil
}

// logout revokes the token of a login, if its policy and its type allow that.
func (c *session) logout(ctx context.Context) {
	if c.TokenFile == "" {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_ = c.post(ctx, "auth/token/revoke-self", struct{}{}, new(struct{}))
	}
}

func (c *session) post(ctx context.Context, path string, in, out any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	defer secret.Wipe(body)
	return c.send(ctx, http.MethodPost, path, body, out)
}

func (c *session) send(ctx context.Context, method, path string, body []byte, out any) error {
	address := strings.TrimSuffix(c.Address, "/") + (&url.URL{Path: "/v1/" + path}).EscapedPath()
	r, err := http.NewRequestWithContext(ctx, method, address, bytes.NewReader(body))
	if err != nil {
		return fault.Wrap(err, fault.Unavailable, "the address is not valid")
	}
	for name, value := range map[string]string{"Content-Type": "application/json", "X-Vault-Request": "true", "X-Vault-Token": c.token, "X-Vault-Namespace": c.Namespace} {
		if value != "" {
			r.Header.Set(name, value)
		}
	}
	var response []byte
	c.status, response, err = cloud.Send(c.transport, r)
	defer secret.Wipe(response)
	switch {
	case errors.Is(err, errItself):
		return errItself
	case err != nil:
		return err
	case c.status != http.StatusOK:
		var e struct{ Errors []string }
		_ = json.Unmarshal(response, &e) // a proxy sends HTML
		reason := strings.Join(e.Errors, "; ")
		if c.token != "" {
			reason = strings.ReplaceAll(reason, c.token, "...")
		}
		return cloud.Rejection(r.URL.Host, c.status, reason)
	case json.Unmarshal(response, out) != nil:
		return cloud.Malformed(r.URL.Host)
	}
	return nil
}
