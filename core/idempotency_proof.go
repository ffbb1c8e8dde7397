package core

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// A stored response goes only to a caller with the same proof
// (docs/internals/design/requests.md#stored-responses).

// proof distinguishes callers whose stored responses share a directory. It is nil for a token,
// which has its own directory.
func (c *call) proof() []byte {
	r, id := c.request, c.identity
	if id != nil && id.Token != nil {
		return nil
	}
	h := sha256.New()
	if id == nil {
		_, _ = fmt.Fprintf(h, "%x %q %q %q %q ", c.digest(), r.Token, r.Method, r.Role, r.MFA)
		for _, certificate := range r.certificates() {
			_, _ = h.Write(certificate.Raw)
		}
		return h.Sum(nil)
	}
	// A certificate or JWT can be renewed between attempts, but keeps its auth role and entity.
	_, _ = fmt.Fprintf(h, "%q ", id.Certifier)
	if id.Entity != nil {
		_, _ = fmt.Fprint(h, id.Entity.ID)
	}
	return h.Sum(nil)
}

// ownResponse returns the caller's stored response for the idempotency key, or nil. The first user
// of a key gets the record that every release looks for. The record of a later caller is named
// after its proof.
func (c *call) ownResponse(a *attempt) (*peerv1.AnswerRecord, error) {
	proof := c.proof()
	first, err := readAnswer(a, c.storedResponsePath(a))
	if err != nil || proof == nil || c.owns(a, first, proof) {
		return first, err
	}
	a.keyTaken = true
	later, err := readAnswer(a, c.storedResponsePath(a)) // it can outlive the first record
	if err != nil || c.owns(a, later, proof) {
		return later, err
	}
	a.keyTaken = first != nil
	return nil, nil
}

func (c *call) owns(a *attempt, r *peerv1.AnswerRecord, proof []byte) bool {
	switch {
	case r == nil:
		return false
	case len(r.Proof) > 0:
		excludes := func(cidrs string) bool { return !engine.InNetworks(strings.Split(cidrs, ","), a.Holder().Address) }
		return bytes.Equal(r.Proof, proof) && !slices.ContainsFunc(r.Networks, excludes)
	case c.identity != nil:
		return true
	}
	// An older leader has stored the response, with a digest of only the input. That proves nothing
	// for a certificate login, which can safely run again.
	return bytes.Equal(r.Request, c.digest()) && c.request.Ops[0].about.MountType != "cert"
}

// authenticateSpent authenticates the retry of a request that took the last use of its token. The
// token must be valid in every other respect.
func (c *call) authenticateSpent(a *attempt, at *state.Chain, unknown error) (id *access.Caller, from string, err error) {
	r, root := c.request, at.Views[0]
	if r.IdempotencyKey == "" || r.isFirstSend() || at.Closed != nil {
		return nil, "", unknown
	}
	record := c.core.tokens.RecordOf(root, r.Token)
	stored, err := readAnswer(a, responsePath(token.AccessorOf(record), r.IdempotencyKey))
	digest := c.digest
	if err == nil && stored == nil && r.slot != "" {
		stored, err = readAnswer(a, slotPath(r.slot))
		digest = c.slotDigest
	}
	if err != nil {
		return nil, "", err
	}
	spent := stored.GetSpentToken()
	i := slices.IndexFunc(at.Views, func(v *state.View) bool { return v.Namespace() == spent.GetNamespace() })
	if spent == nil || i < 0 || spent.Record != record || !bytes.Equal(stored.Request, digest()) {
		return nil, "", unknown
	}
	if id, err = c.core.tokens.SpentCaller(at.Views[i], spent, a.now); err != nil {
		return nil, "", err
	}
	if err = id.Accepts(r.Remote, r.Certificate, a.now); err == nil {
		c.boundCertificate, err = c.core.bondOf(id, root, r, a.now)
	}
	a.spent = stored
	return id, at.From(i), err
}
