package pki

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"slices"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// Verifiers keep trusting a CA after its issuer is deleted. The catalog therefore keeps a tombstone
// with what the status of certificates depends on. No document or list shows a tombstone.

func tombstoneKey(i *Issuer) string {
	sum := sha256.Sum256(i.Certificate)
	return hex.EncodeToString(sum[:16])
}

func loadTombstone(b []byte) (*Issuer, error) { return parseIssuer(&engine.Record{Value: b}) }

// addTombstone records the present state of an issuer of any mount, and reports whether it is new.
func (c catalog) addTombstone(h hierarchy, n *node) (changed bool, err error) {
	t := &conclavev1.PKIIssuerRecord{Name: h.label(n), Certificate: n.Certificate, Previous: n.Previous, Retired: h.isRetired(n)}
	if t.RevokedAt, err = h.revokedAt(n); err != nil {
		return false, err
	}
	if n.in == h.self {
		t.KeyId, t.ParentCaId, t.Crl = n.KeyId, n.ParentCaId, n.Crl
	}
	if changed, err = c.addEnd(n.identity, h.endOf(n.identity)); err != nil {
		return false, err
	}
	key := tombstoneKey(n.Issuer)
	if earlier, err := loadTombstone(c.DeletedSigners[key]); err == nil {
		kept := earlier.edit()
		kept.KeyId, kept.ParentCaId = cmp.Or(kept.KeyId, t.KeyId), cmp.Or(kept.ParentCaId, t.ParentCaId)
		kept.RevokedAt, kept.Retired = cmp.Or(kept.RevokedAt, t.RevokedAt), kept.Retired || t.Retired
		if t.Crl != nil && (earlier.imported == nil || isOlder(earlier.imported.RevocationList, n.imported.RevocationList)) {
			kept.Crl = t.Crl
		}
		if t = kept; proto.Equal(t, earlier.edit()) {
			return changed, nil
		}
	}
	if c.DeletedSigners == nil {
		c.DeletedSigners = map[string][]byte{}
	}
	c.DeletedSigners[key], err = proto.Marshal(t)
	return true, err
}

// dropExpiredTombstones spares those that link certificates to an ended CA, and those with a CRL
// that another certificate of the CA may need.
func (c catalog) dropExpiredTombstones(h hierarchy) {
	now := engine.VerifiedTime(h.call.Tx, h.call.Now)
	isCurrent := func(n *node) bool { return !n.Cert.NotAfter.Before(now) }
	for _, n := range h.self.tombstones {
		if !isCurrent(n) && !h.hasEnded(n) && (n.Crl == nil || !slices.ContainsFunc(h.history[n.identity], isCurrent)) {
			delete(c.DeletedSigners, tombstoneKey(n.Issuer))
		}
	}
}

// deletedSigners returns the deleted issuers whose keys the mount had.
func deletedSigners(call *engine.Call) (all []*Issuer, err error) {
	if c, err := readCatalog(call); err != nil || len(c.DeletedSigners) == 0 {
		return nil, err
	}
	h, err := loadHierarchy(call)
	if err != nil {
		return nil, err
	}
	for _, n := range h.self.tombstones {
		if n.KeyId != "" {
			all = append(all, n.Issuer)
		}
	}
	return all, nil
}

// deletedSigner returns the CAID of the deleted issuer that has signed a certificate, or "".
func deletedSigner(call *engine.Call, cert *x509.Certificate) (string, error) {
	all, err := deletedSigners(call)
	if err != nil {
		return "", err
	}
	if i := signerOf(all, cert); i != nil {
		return i.CA, nil
	}
	// 0.3.0 kept nothing of a deleted issuer, but a mount stores only what it has signed.
	stored, ok, err := LoadCertificate(call.Tx, Serial(cert.SerialNumber))
	if !ok || err != nil || !bytes.Equal(stored.Certificate, cert.Raw) {
		return "", err
	}
	return stored.CaId, nil
}

// hasOrphanedRevocation finds a no_store certificate whose issuer 0.3.0 has deleted. No key is left
// to verify it with, so its random serial number and its expiration identify it. A mount cannot use
// this to revoke the certificates of others, because the catalog now keeps the ID of every CA.
func hasOrphanedRevocation(call *engine.Call, cert *x509.Certificate) (bool, error) {
	c, err := readCatalog(call)
	if err != nil || len(c.UnstoredRoles) == 0 || cert.IsCA || len(cert.SerialNumber.Bytes()) != serialBytes {
		return false, err
	}
	prefix := revokedPath("", Serial(cert.SerialNumber))
	for path, x := range call.Tx.Scan(prefix, "") {
		ca := path[len(prefix):]
		known := c.DeletedCas[ca] != "" || slices.ContainsFunc(c.Issuers, func(e *entry) bool { return e.CaId == ca })
		if !known && x.Expires == cert.NotAfter.Unix() {
			return true, nil
		}
	}
	return false, nil
}
