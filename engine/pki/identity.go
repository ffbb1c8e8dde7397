package pki

import (
	"bytes"
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/conclave-secrets/conclave/engine"
)

// identityOf identifies a CA by its key and its normalized name. Records are stored under the CAID
// instead, which depends on the encoding of the name, so one identity can have several CAIDs.
func identityOf(cert *x509.Certificate) string {
	sum := sha256.Sum256(slices.Concat([]byte(normalizedName(cert.RawSubject)), keyBits(cert.RawSubjectPublicKeyInfo)))
	return hex.EncodeToString(sum[:16])
}

// normalizedName ignores string types, ASCII case and insignificant spaces. This is the part of
// RFC 5280, section 7.1, that OpenSSL implements.
func normalizedName(raw []byte) string {
	var name pkix.RDNSequence
	if _, err := asn1.Unmarshal(raw, &name); err != nil {
		return string(raw)
	}
	var out strings.Builder
	for _, set := range name {
		var parts []string
		for _, a := range set {
			text, ok := a.Value.(string)
			if !ok {
				return string(raw)
			}
			words := strings.FieldsFunc(strings.Map(foldASCII, text), func(r rune) bool { return r == ' ' })
			parts = append(parts, a.Type.String()+strconv.Quote(strings.Join(words, " ")))
		}
		slices.Sort(parts)
		out.WriteString(strings.Join(parts, "+") + "/")
	}
	return out.String()
}

func foldASCII(r rune) rune {
	switch {
	case r > unicode.MaxASCII:
		return r
	case unicode.IsSpace(r):
		return ' '
	}
	return unicode.ToLower(r)
}

func sameName(a, b []byte) bool { return bytes.Equal(a, b) || normalizedName(a) == normalizedName(b) }

// keepIdentity gives a new certificate for a known key the key identifier that the key has, and
// the same encoding of an equal name. OpenSSL needs the first to build a chain, and Go the second.
func keepIdentity(call *engine.Call, t *x509.Certificate, public crypto.PublicKey) error {
	h, err := loadHierarchy(call)
	if err != nil {
		return err
	}
	name := t.RawSubject
	if name == nil {
		name, _ = asn1.Marshal(t.Subject.ToRDNSequence()) // signing reports the error
	}
	for _, n := range h.self.visible(h.byKey[string(fingerprint(public))]) {
		if !sameName(n.Cert.RawSubject, name) && n.Cert.Subject.String() != t.Subject.String() {
			continue
		}
		if t.RawSubject = n.Cert.RawSubject; t.SubjectKeyId == nil {
			t.SubjectKeyId = n.Cert.SubjectKeyId
		}
		break
	}
	return nil
}
