package cert

import (
	"bytes"
	"crypto/x509"
	"encoding/hex"
	"math/big"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/engine"
)

// This file revokes a token with the certificates of its login. engine.Login.Chain has their
// engine.CertificateID, separated by spaces: KEYID/SERIAL for a certificate, and KEYID/ for a CA.
// Both parts are written as in the token's metadata.

func chainOf(chain []*x509.Certificate) string {
	var ids []string
	for i, c := range chain {
		if len(c.AuthorityKeyId) > 0 {
			ids = append(ids, hex.EncodeToString(c.AuthorityKeyId)+"/"+c.SerialNumber.String())
		}
		if i > 0 {
			ids = append(ids, hex.EncodeToString(c.SubjectKeyId)+"/")
		}
	}
	return strings.Join(ids, " ")
}

// chainIn is for a token of Vault or of a release up to 0.7.0, which names only the client's
// certificate and its CA. Vault writes the key ID with colons.
func chainIn(metadata map[string]string) string {
	ca := strings.ReplaceAll(metadata["authority_key_id"], ":", "") + "/"
	return ca + metadata["serial_number"] + " " + ca
}

// chainRevoked sends no request, so it knows neither OCSP nor the newer CRLs at a URL.
func (m *method) chainRevoked(call *engine.Call, chain string) (bool, error) {
	e, err := m.edition(call)
	if err != nil {
		return false, err
	}
	for text := range strings.FieldsSeq(chain) {
		id, ok := parseID(text)
		if !ok {
			continue
		}
		if slices.ContainsFunc(e.lists, func(l *list) bool { return e.revokesID(l, id) }) {
			return true, nil
		}
		if revoked, err := call.Options.Trust.RevokedID(call, id); revoked || err != nil {
			return revoked, err
		}
	}
	return false, nil
}

func parseID(text string) (id engine.CertificateID, ok bool) {
	key, serial, _ := strings.Cut(text, "/")
	keyID, err := hex.DecodeString(key)
	id.KeyID = keyID
	if ok = err == nil && len(keyID) > 0; ok && serial != "" {
		id.Serial, ok = new(big.Int).SetString(serial, 10)
	}
	return id, ok
}

// revokesID verifies the list's signature if a role has the CA's certificate.
func (e *edition) revokesID(l *list, id engine.CertificateID) bool {
	if id.Serial == nil || !l.serials[string(id.Serial.Bytes())] {
		return false
	}
	for _, t := range e.roles {
		for _, ca := range t.cas {
			if bytes.Equal(ca.SubjectKeyId, id.KeyID) && bytes.Equal(ca.RawSubject, l.RawIssuer) {
				return l.CheckSignatureFrom(ca) == nil
			}
		}
	}
	return bytes.Equal(l.AuthorityKeyId, id.KeyID)
}
