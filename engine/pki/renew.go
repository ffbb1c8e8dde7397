package pki

import (
	"cmp"
	"crypto/x509"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// maxNotice is how early an alarm announces that a role's TTL stops fitting its issuer.
	maxNotice = 30 * day
	// minRenewed keeps a very short certificate from being renewed continuously.
	minRenewed = 10 * time.Second
)

// renewIssuers renews the intermediates that are in use, and raises an alarm for other issuers that
// are about to expire. An issuer that was replaced is not in use, and so expires.
func (m *maintenance) renewIssuers() error {
	h, err := loadHierarchy(m.call)
	if err != nil {
		return err
	}
	if changed, err := m.adoptChanges(h); err != nil || changed {
		m.isDue(m.call.Now.Add(time.Second))
		return err
	}
	issuers, err := Issuers(m.call)
	if err != nil {
		return err
	}
	needs, alarmed := m.needs(issuers), map[string]bool{}
	for _, i := range issuers {
		need, used := needs[i.Id]
		if !used || i.RevokedAt != 0 {
			continue
		}
		life, end := i.lifetime(), i.Cert.NotAfter
		why := "replace it with 'conclave pki rotate'"
		if parent := renewingParent(issuers, i); parent != nil {
			// Half of the lifetime, or earlier if the longest TTL would not fit, but not
			// continuously.
			if !i.renewedInFuture(m.call.Now) && !m.isDue(end.Add(-min(max(life/2, need+life/10), life*9/10))) {
				if need < life*9/10 {
					continue
				}
				why = "its lifetime is too short for that TTL"
			} else if err := m.renew(i, parent); err == nil {
				m.isDue(m.call.Now.Add(time.Second)) // the other issuers may have changed with it
				return nil
			} else if err == engine.ErrOnHold {
				m.isDue(m.call.Now.Add(time.Hour))
				why = "it is renewed after the cut-over"
			} else if fault.Is(err, fault.Invalid) {
				why = "it cannot be renewed: " + err.Error()
			} else {
				return err
			}
		}
		if need > 0 && m.isDue(end.Add(-need-i.notice())) {
			alarmed[i.Id] = true
			m.alarm("the issuer %s expires at %s, and its roles issue for up to %s; %s", i.label(), rfc3339(end), need.Truncate(time.Second), why)
		}
	}
	return m.checkHierarchy(h, alarmed)
}

// inUse returns the default issuer and those of roles, each with the longest TTL that it must fit.
func (m *maintenance) inUse() map[string]time.Duration {
	used := map[string]time.Duration{}
	use := func(ref string, ttl time.Duration) {
		if i, err := LoadIssuer(m.call, ref); err == nil {
			used[i.Id] = max(used[i.Id], ttl)
		}
	}
	use(defaultRef, 0)
	for _, r := range allRoles(m.call) {
		use(r.IssuerRef, min(max(r.usualTTL(m.call), seconds(r.MaxTtl)), seconds(engine.Century)))
	}
	return used
}

// needs is inUse with the issuers above those.
func (m *maintenance) needs(issuers []*Issuer) map[string]time.Duration {
	needs, inUse := map[string]time.Duration{}, m.inUse()
	for _, i := range issuers {
		ttl, used := inUse[i.Id]
		for _, o := range issuers {
			if used && slices.ContainsFunc(i.path, o.Cert.Equal) {
				needs[o.Id] = max(needs[o.Id], ttl)
			}
		}
	}
	return needs
}

// lifetime is what a renewal gives the issuer, from the time of the renewal.
func (i *Issuer) lifetime() time.Duration {
	return cmp.Or(seconds(i.LifetimeSeconds), min(max(i.Cert.NotAfter.Sub(i.Cert.NotBefore)-backdate, minRenewed), seconds(engine.Century)))
}

// renewingParent returns the issuer that can renew an intermediate, or nil. A cross-signed root is
// not an intermediate.
func renewingParent(issuers []*Issuer, i *Issuer) (parent *Issuer) {
	if !i.autoRenews() || i.KeyId == "" || slices.ContainsFunc(issuers, func(o *Issuer) bool { return o.CA == i.CA && o.ParentCaId == o.CA }) {
		return nil
	}
	for _, o := range issuers {
		if o.CA == i.ParentCaId && o.can(usageIssue) && (parent == nil || o.Cert.NotAfter.After(parent.Cert.NotAfter)) {
			parent = o
		}
	}
	return parent
}

// renew replaces the issuer's certificate with one for the same subject and key. Certificates that
// the issuer has signed are therefore valid with the old chain and with the new one.
func (m *maintenance) renew(i, parent *Issuer) error {
	call, t := m.call, copyOf(i.Cert)
	t.NotBefore, t.NotAfter = call.Now.Add(-backdate), call.Now.Add(i.lifetime()).Truncate(time.Second)
	if a, ok := algorithmNamed(i.Cert.SignatureAlgorithm.String()); ok {
		t.SignatureAlgorithm = a.x509
	}
	d, err := newDraft(call, parent, t)
	if err != nil {
		return err
	}
	if end := parent.Cert.NotAfter; t.NotAfter.After(end) {
		t.NotAfter = end
	}
	if !t.NotAfter.After(i.Cert.NotAfter) && !i.renewedInFuture(call.Now) {
		return invalid("its parent %s expires too", parent.label())
	}
	issued, err := d.sign(call, i.Cert.PublicKey)
	if err != nil {
		return err
	}
	c, err := editCatalog(call)
	if err != nil {
		return err
	}
	e, err := c.issuer(i.Id)
	if err != nil {
		return err
	}
	record := i.edit()
	record.Certificate, record.Previous, record.LifetimeSeconds = issued.DER, nil, uint64(i.lifetime()/time.Second)
	e.Serials = []string{issued.Serial}
	for _, b := range append([][]byte{i.Certificate}, i.Previous...) {
		if old, err := x509.ParseCertificate(b); err == nil && old.NotAfter.After(engine.VerifiedTime(call.Tx, call.Now)) {
			record.Previous, e.Serials = append(record.Previous, b), append(e.Serials, Serial(old.SerialNumber))
		}
	}
	if err := storeIssuer(call.Tx, record, t); err != nil {
		return err
	}
	return c.save(call)
}
