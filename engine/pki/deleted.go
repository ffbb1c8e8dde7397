package pki

import (
	"bytes"
	"crypto/x509"
	"maps"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/engine"
)

// Auth methods keep trusting a CA after its issuer is deleted, so the mount must still recognize
// the certificates that it has signed.

// rememberSigner keeps the longest-lasting certificate of a CA whose issuer is being deleted.
func (c catalog) rememberSigner(i *Issuer, now time.Time) {
	maps.DeleteFunc(c.DeletedSigners, func(ca string, der []byte) bool {
		kept, err := x509.ParseCertificate(der)
		return err != nil || kept.NotAfter.Before(now) || ca == i.CA && kept.NotAfter.Before(i.Cert.NotAfter)
	})
	if c.DeletedSigners == nil {
		c.DeletedSigners = map[string][]byte{}
	}
	if c.DeletedSigners[i.CA] == nil {
		c.DeletedSigners[i.CA] = i.Certificate
	}
}

// deletedSigner returns the CAID of the deleted issuer that has signed a certificate, or "".
func deletedSigner(call *engine.Call, cert *x509.Certificate) (string, error) {
	c, err := readCatalog(call)
	if err != nil {
		return "", err
	}
	for _, ca := range slices.Sorted(maps.Keys(c.DeletedSigners)) {
		signer, err := x509.ParseCertificate(c.DeletedSigners[ca])
		if err != nil {
			return "", corrupt(err)
		}
		if sameName(signer.RawSubject, cert.RawIssuer) && signer.CheckSignature(cert.SignatureAlgorithm, cert.RawTBSCertificate, cert.Signature) == nil {
			return ca, nil
		}
	}
	// 0.3.0 kept nothing of a deleted issuer, but a mount stores only what it has signed.
	stored, ok, err := LoadCertificate(call.Tx, Serial(cert.SerialNumber))
	if !ok || err != nil || !bytes.Equal(stored.Certificate, cert.Raw) {
		return "", err
	}
	return stored.CaId, nil
}
