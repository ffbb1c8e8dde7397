package pki

import (
	"fmt"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// A mount can revoke its own intermediate, but verifiers learn of that only from the parent's CRL.

// unlisted says how to get a revoked issuer onto its parent's CRL. It returns "" if that is done or
// not needed.
func (h hierarchy) unlisted(n *node, reason int) (string, error) {
	if n.isRoot() || !n.Cert.NotAfter.After(h.call.Now) {
		return "", nil
	}
	problem := fmt.Sprintf("no CRL lists the revoked issuer %s, so verifiers still accept its certificates; ", n.label())
	for _, parent := range n.parents() {
		if signer := h.crlSigner(parent); signer != nil {
			if _, listed, err := h.revocation(signer.in, signer.CA, n.serial); err != nil || listed {
				return "", err
			}
			request, err := h.revokeRequest(signer, n)
			return problem + "run 'conclave write " + advice.Quote(signer.in.Path) + "/" + request + " reason=" + advice.Quote(reasonName(reason)) + "'", err
		}
		if list := h.importedCRL(parent.identity); list != nil && list.entries[n.serial].Serial != "" {
			return "", nil
		}
	}
	return problem + "revoke the serial number " + n.serial + " at its CA, and write that CA's certificate and CRL to issuers/import/cert", nil
}

// revokeRequest returns the path and the field with which a parent's mount revokes an issuer.
func (h hierarchy) revokeRequest(parent, n *node) (string, error) {
	for _, o := range parent.in.nodes {
		if o.has(n.Cert) {
			return issuerPrefix + o.label() + "/revoke", nil
		}
	}
	if _, stored, err := LoadCertificate(h.callTo(parent.in).Tx, n.serial); err != nil || !stored {
		return fmt.Sprintf(`revoke certificate="$(conclave read %s/issuer/%s/pem)"`, n.in.Path, n.label()), err
	}
	return "revoke serial_number=" + n.serial, nil
}

// warnIfIssuerUnlisted follows the revocation of an issuer.
func warnIfIssuerUnlisted(call *engine.Call, i *Issuer, reason int) error {
	h, err := loadHierarchy(call)
	if err != nil {
		return err
	}
	n := h.node(i)
	switch text, err := h.unlisted(n, reason); {
	case err != nil:
		return err
	case text != "":
		call.Warn("%s", text)
	case n.isRoot():
		call.Warn("clients do not check whether a root is revoked; remove it from their trust stores")
	case !n.isLast() && n.parents()[0].in == h.self && n.parents()[0].KeyId != "":
		return warnIfUnlisted(call, i.ParentCaId)
	}
	return nil
}

// checkListed raises an alarm for each revoked issuer that verifiers still accept.
func (m *maintenance) checkListed(h hierarchy) error {
	for _, n := range h.self.signers() {
		if n.RevokedAt == 0 {
			continue
		}
		r, _, err := LookupRevocation(m.call.Tx, n.ParentCaId, n.serial)
		if err != nil {
			return err
		}
		if !isCompromise(r.Reason) && h.endOf(n.identity).compromisedAt != 0 {
			r.Reason = reasonKeyCompromise
		}
		text, err := h.unlisted(n, r.Reason)
		if err != nil {
			return err
		}
		if text != "" && !m.isDue(n.Cert.NotAfter) {
			m.alarm("%s", text)
		}
	}
	return nil
}
