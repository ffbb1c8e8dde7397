package pki

import (
	"cmp"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// notice is how long before its expiration an issuer raises an alarm.
func (i *Issuer) notice() time.Duration { return min(i.lifetime()/10, maxNotice) }

// checkInUse raises an alarm if an issuer of roles has lost its chain, or is about to lose it to a
// CA that renewIssuers does not cover.
func (m *maintenance) checkInUse(h hierarchy, n *node, need time.Duration) error {
	s, err := h.checkIssuing(n)
	switch {
	case fault.Is(err, fault.Invalid):
		m.alarm("%s", fault.From(err).Msg)
	case err != nil:
		return err
	case !slices.ContainsFunc(n.path, s.cause.Cert.Equal) && m.isDue(s.Expires.Add(-need-s.cause.notice())):
		m.isDue(s.Expires)
		m.alarm("the issuer %s expires at %s, and with it the chain of the issuer %s; replace it with 'conclave pki rotate'", h.label(s.cause), rfc3339(s.Expires), n.label())
	}
	return nil
}

// checkDescendants raises an alarm around the expiration of a CA, if that cuts off issuers or
// certificates in any mount.
func (m *maintenance) checkDescendants(h hierarchy, n *node) {
	end := n.Cert.NotAfter
	outlasts := func(o *node) bool { return o.RevokedAt == 0 && o.Cert.NotAfter.After(end) }
	if n.RevokedAt != 0 || n.Retired || slices.ContainsFunc(h.equivalents(n), outlasts) || !m.isDue(end.Add(-n.notice())) || m.isDue(end.Add(maxNotice)) {
		return
	}
	lastValid := end.Add(-time.Second)
	if m.call.Now.After(lastValid) {
		earlier := *h.call
		earlier.Now, h.call = lastValid, &earlier
	}
	d, err := h.dependentsOf(n.ofCA, later(m.call.Now, lastValid))
	switch {
	case err != nil: // a damaged certificate must not stop the renewal of CRLs
		m.alarm("the issuer %s expires at %s, and the certificates below it cannot be checked: %s", n.label(), rfc3339(end), fault.From(err).Msg)
	case d.count+len(d.issuers) > 0:
		m.alarm("the issuer %s expires at %s, and other issuers or certificates depend on it; replace it with 'conclave pki rotate'", n.label(), rfc3339(end))
	}
}

// checkImportedCRLs raises an alarm before a CRL expires that only its offline CA can renew.
func (m *maintenance) checkImportedCRLs(h hierarchy) error {
	needed, err := h.validLineage(h.published())
	for _, n := range distinct(needed, func(n *node) string { return n.identity }) {
		list := h.importedCRL(n.identity)
		if list == nil || list.NextUpdate.IsZero() || h.crlSigner(n) != nil {
			continue
		}
		if m.isDue(list.NextUpdate.Add(-min(list.NextUpdate.Sub(list.ThisUpdate)/4, maxNotice))) {
			m.alarm("the imported CRL of the issuer %s expires at %s; sign a new one, and write it to issuers/import/cert", h.label(n), rfc3339(list.NextUpdate))
		}
	}
	return err
}

// checkHierarchy raises the alarms that depend on other CAs, except for issuers that have one.
func (m *maintenance) checkHierarchy(h hierarchy, alarmed map[string]bool) error {
	inUse := m.inUse()
	for _, n := range h.self.signers() {
		if alarmed[n.Id] {
			continue
		}
		if m.checkDescendants(h, n); inUse[n.Id] > 0 {
			if err := m.checkInUse(h, n, inUse[n.Id]); err != nil {
				return err
			}
		}
	}
	return cmp.Or(m.checkListed(h), m.checkImportedCRLs(h))
}
