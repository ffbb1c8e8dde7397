package pki

import (
	"cmp"
	"crypto/x509"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// dependents have a valid chain now, and none without certain CA certificates.
type dependents struct {
	// issuers can still issue.
	issuers []*node
	// count is that of the stored certificates in all mounts, and last their latest expiration.
	count int
	last  time.Time
	// own are those in the request's mount.
	own []*conclavev1.PKIDependent
}

// dependentsOf reads every certificate that expires after a time in the mounts below the matching
// issuers.
func (h hierarchy) dependentsOf(match func(*node) bool, after time.Time) (d dependents, err error) {
	for _, m := range h.below(match) {
		inside, affected := h.from(m), map[string]bool{}
		for _, n := range m.signers() {
			with, err := inside.caStatus(n, nil)
			without, failed := inside.caStatus(n, match)
			if err = cmp.Or(err, failed); err != nil {
				return d, err
			}
			if with.State != StateValid || without.State == StateValid {
				continue
			}
			if affected[n.identity] = true; !match(n) && n.can(usageIssue) && n.Cert.NotAfter.After(h.call.Now) {
				d.issuers = append(d.issuers, n)
			}
		}
		if len(affected) == 0 {
			continue
		}
		found, err := inside.validOf(affected, after)
		if err != nil {
			return d, err
		}
		for _, c := range found {
			d.count, d.last = d.count+1, later(d.last, time.Unix(c.Expiration, 0))
		}
		if m == h.self {
			d.own = found
		}
	}
	return d, nil
}

// validOf returns the valid certificates of some CAs, except those of issuers in the namespace.
func (h hierarchy) validOf(cas map[string]bool, after time.Time) (found []*conclavev1.PKIDependent, err error) {
	for path, x := range h.call.Tx.Scan(certPrefix, "") {
		if x.Expires <= after.Unix() {
			continue
		}
		serial := path[len(certPrefix):]
		record, _, err := LoadCertificate(h.call.Tx, serial)
		if err != nil {
			return nil, err
		}
		if !cas[h.self.identities[record.CaId]] {
			continue
		}
		cert, err := x509.ParseCertificate(record.Certificate)
		if err != nil {
			return nil, corrupt(err)
		}
		if cert.IsCA && slices.ContainsFunc(h.byCA[identityOf(cert)], func(n *node) bool { return n.KeyId != "" }) {
			continue
		}
		s, err := h.certificateStatus(record.CaId, cert)
		if err != nil {
			return nil, err
		}
		if s.State == StateValid {
			found = append(found, &conclavev1.PKIDependent{SerialNumber: serial, Names: listNames(cert), Expiration: s.Expires.Unix()})
		}
	}
	return found, nil
}

// countDependents takes the name of an issuer or of a stored CA certificate.
func countDependents(call *engine.Call, name string) (int, error) {
	h, err := loadHierarchy(call)
	if err != nil {
		return 0, err
	}
	var match func(*node) bool
	if serial, ok := strings.CutPrefix(name, certPrefix); ok {
		c, err := findCertificate(call.Tx, serial)
		if err != nil {
			return 0, err
		}
		match = func(n *node) bool { return n.has(c.cert) }
	} else {
		i, err := LoadIssuer(call, strings.TrimPrefix(name, issuerPrefix))
		if err != nil {
			return 0, err
		}
		match = h.node(i).ofCA
	}
	d, err := h.dependentsOf(match, call.Now)
	return d.count, err
}

// warnOfDependents precedes the deletion of an issuer. It warns if a CA in use loses its CRL.
func warnOfDependents(call *engine.Call, id string) {
	h, deleted, err := loadNode(call, id) // editCatalog has read the issuers
	if err != nil || deleted.KeyId == "" || slices.ContainsFunc(h.self.nodes, func(n *node) bool { return n != deleted && n.ofCA(deleted) }) {
		return
	}
	switch d, err := h.dependentsOf(deleted.ofCA, call.Now); {
	case err != nil:
		call.Warn("valid certificates may depend on the deleted CA: %s", fault.From(err).Msg)
	case d.count+len(d.issuers) > 0:
		call.Warn("valid certificates (%d) and issuers (%d) depend on the deleted CA, which has no CRL until you import it again", d.count, len(d.issuers))
	}
}
