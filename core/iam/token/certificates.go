package token

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// A token ends with the certificate that it has logged in with, and with the certificate of the
// cluster that it is bound to. A certificate that has created a token is its parent.

// takesCertificates returns the hook of an origin's auth method, or nil.
func (s *Store) takesCertificates(v *state.View, origin string) *engine.ClientCertificates {
	if m, _, _ := s.methodOf(v, origin); m != nil { // without a mount table, no request gets this far
		return m.Engine.Auth.Certificates
	}
	return nil
}

// chainOf returns the engine.Login.Chain of a token, or "".
func (s *Store) chainOf(v *state.View, origin string, r *peerv1.TokenRecord) string {
	if r.Chain != "" {
		return r.Chain
	}
	if hooks := s.takesCertificates(v, origin); hooks != nil {
		return hooks.Chain(r.Metadata)
	}
	return ""
}

func (s *Store) isChainRevoked(v *state.View, origin, chain string) (bool, error) {
	if chain == "" {
		return false, nil
	}
	m, _, err := s.methodOf(v, origin)
	if err != nil || m == nil || m.Engine.Auth.Certificates == nil {
		return false, err
	}
	return m.Engine.Auth.Certificates.Revoked(m.Call(v.Begin(false), time.Time{}), chain)
}

// bondFor returns the record of the cluster's certificate with a SHA-256, or "".
func bondFor(ctx context.Context, root *state.View, sum []byte) string {
	switch {
	case len(sum) == 0:
		return ""
	case bytes.Equal(sum, access.CallerOf(ctx).Certificate):
		return access.CalledBy(ctx).Bond
	}
	suffix := "/" + hex.EncodeToString(sum)
	for _, prefix := range []string{access.CertificatesPrefix, access.RenewalsPrefix} {
		for path := range root.Scan(prefix, "") {
			if strings.HasSuffix(path, suffix) {
				return access.CertificateRecord(root, access.CertificatesPrefix+path[len(prefix):])
			}
		}
	}
	return ""
}

func isBondRevoked(tx *state.Tx, r *peerv1.TokenRecord) bool {
	if r.Bond == "" {
		return false
	}
	tx.In(tx.Root()).Guard(r.Bond)
	return tx.Root().Index(r.Bond) == nil
}

// uncertified finds the tokens whose certificate is revoked. It evaluates those of auth methods
// only after a revocation.
func (s *Store) uncertified(v *state.View, _ time.Time) (found []string) {
	at := engine.Revision{Epoch: v.Revision().Epoch, Index: v.Revocations()}
	_, isChecked := s.checked.Get(v.Namespace(), at)
	origins := map[string]bool{}
	hasChain := func(origin string) bool {
		has, known := origins[origin]
		if !known {
			has = s.takesCertificates(v, origin) != nil
			origins[origin] = has
		}
		return has
	}
	isComplete := true
	for path, x := range v.Scan(Prefix, "") {
		token := IndexOf(x)
		if !token.Bonded && (isChecked || !hasChain(token.Origin)) {
			continue
		}
		revoked, err := s.isUncertified(v.Begin(false), path, token.Origin)
		if revoked {
			found = append(found, path)
		}
		isComplete = isComplete && !revoked && err == nil
	}
	if isComplete {
		s.checked.Put(v.Namespace(), at, struct{}{})
	}
	return found
}

func (s *Store) isUncertified(tx *state.Tx, path, origin string) (bool, error) {
	r, err := readToken(tx, path)
	if err != nil || isBondRevoked(tx, r) {
		return err == nil, err
	}
	return s.isChainRevoked(tx.View, cmp.Or(r.CertifiedBy, origin), s.chainOf(tx.View, origin, r))
}
