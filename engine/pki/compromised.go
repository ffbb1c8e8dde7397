package pki

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"

	"github.com/conclave-secrets/conclave/engine"
)

// keepCompromised is how long a compromised key stays known after its certificate expires.
const keepCompromised = 365 * day

func compromisedPath(spki []byte) string {
	sum := sha256.Sum256(keyBits(spki))
	return compromisedPrefix + hex.EncodeToString(sum[:16])
}

// noteCompromised remembers the key of a certificate that is revoked for key compromise.
func noteCompromised(call *engine.Call, cert *x509.Certificate, reason int) {
	if reason == reasonKeyCompromise {
		call.Tx.Put(compromisedPath(cert.RawSubjectPublicKeyInfo), &engine.Record{Index: engine.Index{}.DeletedAt(cert.NotAfter.Add(keepCompromised))})
	}
}

// CompromisedKey is the message for a CSR that IsCompromised matches.
const CompromisedKey = "a certificate with the key of this CSR was revoked for key compromise; generate a new key"

// IsCompromised reports whether the mount has revoked the key of a CSR as compromised.
func IsCompromised(tx engine.Tx, csr *x509.CertificateRequest) (bool, error) {
	_, found, err := tx.Get(compromisedPath(csr.RawSubjectPublicKeyInfo))
	return found, err
}
