package jwt

import (
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/outbound"
)

// source is where a provider publishes its keys.
type source struct {
	discovery, jwks string
	terms           outbound.Terms
}

// address is what the source is configured with, "" for fixed keys.
func (s source) address() string { return s.discovery + s.jwks }

// provider is what an identity provider publishes.
type provider struct {
	keys []jose.JSONWebKey
	document
}

// document is OpenID Connect's discovery document, as far as it matters.
type document struct {
	Issuer      string   `json:"issuer"`
	Keys        string   `json:"jwks_uri"`
	Login       string   `json:"authorization_endpoint"`
	Device      string   `json:"device_authorization_endpoint"`
	Token       string   `json:"token_endpoint"`
	Person      string   `json:"userinfo_endpoint"`
	AuthMethods []string `json:"token_endpoint_auth_methods_supported"`
}

const (
	maxKeys = 100
	// newKeys is how old what we know of a provider may be while everything fits. Keys are looked
	// for earlier when a token names an unknown one.
	newKeys = 10 * time.Minute
	// oldKeys is how long keys count while the provider can't be reached. It signs no new tokens in
	// the meantime, and the old ones expire.
	oldKeys = 24 * time.Hour
	// pause lies between two requests to one provider, however many strangers show tokens with
	// invented keys.
	pause = 10 * time.Second
	// maxProviders bounds the memory; beyond it everything is asked for again.
	maxProviders = 1000
)

func (s source) fetch(ctx context.Context) (*provider, error) {
	p := &provider{document: document{Keys: s.jwks}}
	if s.discovery != "" {
		text, err := s.terms.Get(ctx, strings.TrimSuffix(s.discovery, "/")+"/.well-known/openid-configuration")
		if err != nil {
			return nil, err
		}
		if json.Unmarshal(text, &p.document) != nil {
			return nil, errors.New("its discovery document is not valid JSON")
		}
		if p.Issuer != s.discovery {
			return nil, errors.New("the issuer in its discovery document does not exactly match oidc_discovery_url")
		}
	}
	text, err := s.terms.Get(ctx, p.Keys)
	if err != nil {
		return nil, err
	}
	var set struct{ Keys []json.RawMessage }
	if json.Unmarshal(text, &set) != nil || len(set.Keys) > maxKeys {
		return nil, fmt.Errorf("its keys are not a JSON Web Key Set of at most %d keys", maxKeys)
	}
	for _, raw := range set.Keys {
		var key jose.JSONWebKey
		// Sets may have keys for other purposes, or of kinds that we don't know.
		if key.UnmarshalJSON(raw) == nil && (key.Use == "" || key.Use == "sig" || key.Use == "jwt-svid") && checkKey(key.Key) == nil {
			p.keys = append(p.keys, key)
		}
	}
	if len(p.keys) == 0 {
		return nil, errors.New("it has no sufficiently strong public signing key")
	}
	return p, nil
}

func (p *provider) has(id string) bool {
	for i := range p.keys {
		if p.keys[i].KeyID == id {
			return true
		}
	}
	return id == ""
}

func checkKey(key any) error {
	switch k := key.(type) {
	case *rsa.PublicKey:
		if n := k.N.BitLen(); n < 2048 || n > 8192 {
			return fault.New(fault.Invalid, "an RSA key must have 2048 to 8192 bits")
		}
	case *ecdsa.PublicKey, ed25519.PublicKey:
	default:
		return fault.New(fault.Invalid, "a key must be a public RSA, ECDSA or Ed25519 key")
	}
	return nil
}

// publicKeys reads keys, or certificates with them, in PEM.
func publicKeys(texts []string) ([]jose.JSONWebKey, error) {
	var keys []jose.JSONWebKey
	for _, text := range texts {
		for rest := []byte(text); len(strings.TrimSpace(string(rest))) > 0; {
			var block *pem.Block
			if block, rest = pem.Decode(rest); block == nil || len(keys) == maxKeys {
				return nil, errPublicKeys
			}
			key, err := publicKey(block)
			if err != nil {
				return nil, errPublicKeys
			}
			if err := checkKey(key); err != nil {
				return nil, err
			}
			keys = append(keys, jose.JSONWebKey{Key: key})
		}
	}
	return keys, nil
}

var errPublicKeys = fault.New(fault.Invalid, "jwt_validation_pubkeys must be at most %d public keys or certificates in PEM format", maxKeys)

func publicKey(block *pem.Block) (any, error) {
	switch block.Type {
	case "CERTIFICATE":
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		return c.PublicKey, nil
	case "RSA PUBLIC KEY":
		return x509.ParsePKCS1PublicKey(block.Bytes)
	}
	return x509.ParsePKIXPublicKey(block.Bytes)
}

// providers remembers what was fetched. The zero value is ready.
type providers struct {
	mu    sync.Mutex
	known map[source]*entry
}

type entry struct {
	fetching sync.Mutex
	// The rest belongs to the mutex of providers.
	provider       *provider
	err            error
	fetched, tried time.Time
}

func (p *providers) entry(s source) *entry {
	if p.known == nil || len(p.known) > maxProviders {
		p.known = map[source]*entry{}
	}
	e := p.known[s]
	if e == nil {
		e = new(entry)
		p.known[s] = e
	}
	return e
}

// look returns what is known of a provider, or nothing when it should be asked: about the key that
// a token names, too.
func (p *providers) look(s source, key string, now time.Time) (*provider, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	e := p.entry(s)
	fresh := e.provider != nil && now.Sub(e.fetched) < newKeys && e.provider.has(key)
	if !fresh && now.Sub(e.tried) > pause {
		return nil, nil
	}
	return e.answer(now)
}

func (e *entry) answer(now time.Time) (*provider, error) {
	if e.provider != nil && now.Sub(e.fetched) < oldKeys {
		return e.provider, nil
	}
	return nil, fault.Wrap(e.err, fault.Unavailable, "cannot fetch keys from the identity provider; try again later")
}

// ask asks a provider, once for all who wait. Whoever gives up meanwhile doesn't end it for the
// others.
func (p *providers) ask(ctx context.Context, s source, key string) (*provider, error) {
	p.mu.Lock()
	e := p.entry(s)
	p.mu.Unlock()
	e.fetching.Lock()
	defer e.fetching.Unlock()
	if known, err := p.look(s, key, time.Now()); known != nil || err != nil {
		return known, err
	}
	provider, err := s.fetch(context.WithoutCancel(ctx))
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	e.tried, e.err = now, err
	if err == nil {
		e.provider, e.fetched = provider, now
	}
	return e.answer(now)
}
