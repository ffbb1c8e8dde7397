package pki

import (
	"cmp"
	"crypto/x509"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/engine"
)

// The states of a certificate.
const (
	StateValid   = "valid"
	StateRevoked = "revoked"
	StateExpired = "expired"
)

// Status is the state of a certificate along all its chains.
type Status struct {
	State string
	// Expires is when the last chain without a revocation expires. It is zero for StateRevoked.
	Expires time.Time
	// cause is the issuer that is revoked or that limits Expires, if any.
	cause *node
}

// StatusOf evaluates a certificate that the mount has signed with the CA of a CAID.
func StatusOf(call *engine.Call, caID string, cert *x509.Certificate) (Status, error) {
	h, err := loadHierarchy(call)
	if err != nil {
		return Status{}, err
	}
	return h.certificateStatus(caID, cert)
}

func (h hierarchy) certificateStatus(caID string, cert *x509.Certificate) (Status, error) {
	if _, revoked, err := h.revocation(h.self, caID, Serial(cert.SerialNumber)); err != nil || revoked {
		return Status{State: StateRevoked}, err
	}
	ca := h.self.identities[caID]
	issuers := h.above(h.self, ca, cert)
	if len(issuers) == 0 {
		issuers = slices.DeleteFunc(h.self.visible(h.history[ca]), func(n *node) bool { return !sameKeyID(n.Cert, cert) })
	}
	return h.status(issuers, cert.NotAfter, nil)
}

// caStatus is the status that an issuer passes on to the certificates that it signs.
func (h hierarchy) caStatus(n *node, without func(*node) bool) (Status, error) {
	return h.status(h.equivalents(n), endOfTime, without)
}

// issuerStatus evaluates one certificate of a CA.
func (h hierarchy) issuerStatus(n *node) (Status, error) { return h.status([]*node{n}, endOfTime, nil) }

var endOfTime = time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC)

// status finds the longest-lasting chain without a revocation for a certificate that expires at
// end, and that any of the issuers can follow. Issuers that match without are treated as revoked.
// It extends the best chain first, so it visits each issuer once, even if CAs sign each other.
func (h hierarchy) status(issuers []*node, end time.Time, without func(*node) bool) (Status, error) {
	type chain struct {
		Status
		top *node
	}
	var open []chain
	var seen []*node
	extend := func(s Status, by []*node) {
		for _, n := range by {
			// A tombstone only passes on revocations, because verifiers can have a renewal of it.
			// An expired one must not hide the revocation of that renewal.
			if slices.Contains(seen, n) || n.deleted && n.RevokedAt == 0 && !n.Cert.NotAfter.After(h.call.Now) && !h.hasEnded(n) {
				continue
			}
			c := chain{s, n}
			if !n.deleted && n.Cert.NotAfter.Before(s.Expires) {
				c.Expires, c.cause = n.Cert.NotAfter, n
			}
			open, seen = append(open, c), append(seen, n)
		}
		slices.SortStableFunc(open, func(a, b chain) int { return b.Expires.Compare(a.Expires) })
	}
	var blocked *node
	best, complete := Status{State: StateValid, Expires: end}, false
	for extend(best, issuers); len(open) > 0 && !complete; {
		c := open[0]
		open = open[1:]
		switch at, err := h.revokedAt(c.top); {
		case err != nil:
			return Status{}, err
		case at != 0 || without != nil && without(c.top):
			blocked = cmp.Or(blocked, c.top)
		default:
			best, complete = c.Status, c.top.isRoot() || len(c.top.lastParents()) == 0
			extend(best, c.top.lastParents())
		}
	}
	switch expired := !best.Expires.After(h.call.Now); {
	case blocked != nil && (expired || !complete):
		return Status{State: StateRevoked, cause: blocked}, nil
	case expired:
		best.State = StateExpired
	}
	return best, nil
}

// nextTombstoneExpiry returns when status next begins to ignore a deleted issuer, or the zero time.
func (h hierarchy) nextTombstoneExpiry() (next time.Time) {
	for _, nodes := range h.history {
		for _, n := range nodes {
			if end := n.Cert.NotAfter; n.deleted && end.After(h.call.Now) && (next.IsZero() || end.Before(next)) {
				next = end
			}
		}
	}
	return next
}

// revokedAt returns when a CA certificate itself or its whole CA was revoked, in Unix time, or 0.
func (h hierarchy) revokedAt(n *node) (int64, error) {
	for _, o := range h.history[n.identity] {
		if o.RevokedAt != 0 && (o == n || o.in == h.self || o.KeyId != "") && o.has(n.Cert) {
			return o.RevokedAt, nil
		}
	}
	if at := h.endOf(n.identity).compromisedAt; at != 0 || len(n.lastParents()) == 0 {
		return at, nil
	}
	parent := n.lastParents()[0]
	r, revoked, err := h.revocation(parent.in, parent.CA, n.serial)
	if !revoked {
		return 0, err
	}
	return max(r.At.Unix(), 1), nil
}

// revocation looks for a serial number of a mount's CA in that mount, in the others that hold the
// key, and in the imported CRL.
func (h hierarchy) revocation(of *member, caID, serial string) (Revocation, bool, error) {
	ca, known := of.identities[caID]
	if !known {
		return LookupRevocation(h.callTo(of).Tx, caID, serial)
	}
	for _, m := range h.holders(of, ca) {
		for _, id := range m.caIDs[ca] {
			if r, revoked, err := LookupRevocation(h.callTo(m).Tx, id, serial); err != nil || revoked {
				return r, revoked, err
			}
		}
	}
	if list := h.importedCRL(ca); list != nil {
		r, revoked := list.entries[serial]
		return r, revoked, nil
	}
	return Revocation{}, false, nil
}

// findRevocation reports whether a certificate itself is revoked, regardless of its chains.
func findRevocation(call *engine.Call, caID, serial string) (Revocation, bool, error) {
	h, err := loadHierarchy(call)
	if err != nil {
		return Revocation{}, false, err
	}
	return h.revocation(h.self, caID, serial)
}

// checkChain fails if clients would reject every new certificate of an issuer.
func (h hierarchy) checkChain(n *node) (Status, error) {
	if at, err := h.revokedAt(n); err != nil || at != 0 {
		return Status{}, cmp.Or(err, invalid("the issuer %s is revoked; select another issuer", n.label()))
	}
	s, err := h.caStatus(n, nil)
	switch s.State {
	case StateRevoked:
		err = invalid("the issuer %s is below the revoked issuer %s; select another issuer", n.label(), h.label(s.cause))
	case StateExpired:
		err = invalid("the issuer %s has no valid chain, because %s expired at %s; import a current certificate of that CA, or select another issuer",
			n.label(), h.label(s.cause), rfc3339(s.Expires))
	}
	return s, err
}

// checkIssuing is checkChain that also fails if every chain has a retired issuer.
func (h hierarchy) checkIssuing(n *node) (Status, error) {
	s, err := h.checkChain(n)
	if err != nil || !h.anyRetired {
		return s, err
	}
	if h.isRetired(n) {
		return s, invalid("the issuer %s is retired; select another issuer", n.label())
	}
	if s, err = h.caStatus(n, h.isRetired); err == nil && s.State != StateValid {
		err = invalid("the issuer %s is below a retired issuer; replace it with '%s', or select another issuer", n.label(), n.rotateCommand())
	}
	return s, err
}

// isRetired follows the mounts of the issuer and of the request, and those that have or had the
// key.
func (h hierarchy) isRetired(n *node) bool {
	return n.Retired || h.endOf(n.identity).retired || slices.ContainsFunc(h.history[n.identity], func(o *node) bool {
		return o.Retired && (o.in == n.in || o.in == h.self || o.KeyId != "") && o.has(n.Cert)
	})
}

// representsCA is false for what may be the cross-signed certificate of a root, which retires
// alone.
func (g *graph) representsCA(n *node) bool {
	return n.isRoot() || n.KeyId != "" && !slices.ContainsFunc(g.history[n.identity], (*node).isRoot)
}
