package class

import (
	"bytes"
	"encoding/pem"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

// tlsCert takes the first certificate for the one that the key belongs to, as TLS servers do.
// Without a key their order does not matter.
func tlsCert(v Value) (int64, error) {
	all, key, err := certificatesAndKey(v)
	if err != nil {
		return 0, err
	}
	if key == nil {
		return max(leafOf(all).expires.Unix(), 1), nil
	}
	plain := max(slices.IndexFunc(all, func(c *certificate) bool { return !c.skipped }), 0)
	for _, i := range slices.Compact([]int{plain, 0}) {
		switch belongs, read := all[i].hasKey(key); {
		case !read:
			return 0, invalid("the private key of the tls-cert is not valid PKCS #8, PKCS #1 or SEC 1, or is too large")
		case belongs:
			return max(all[i].expires.Unix(), 1), nil
		}
	}
	return 0, invalid("the private key does not match the certificate, which must come before its chain")
}

// Warning is what the writer of a value that has passed Check should know, "" as a rule.
func Warning(c conclavev1.Class, v Value) string {
	if c != conclavev1.Class_CLASS_TLS_CERT {
		return ""
	}
	if all, _, _ := certificatesAndKey(v); !slices.ContainsFunc(all, func(c *certificate) bool { return c.public == nil }) {
		return ""
	}
	return "A certificate has an unusual key or encoding and was parsed as plain ASN.1. Its expiry is known, but some programs will reject it"
}

var pemFields = []string{"certificate", "chain", "private_key"}

func pemOf(v Value) ([]*pem.Block, error) {
	v = v.plain()
	data := v.Data
	if v.Object {
		data = nil
		for _, name := range pemFields {
			text, ok := v.text(name)
			if !ok && (name == "certificate" || v.has(name)) {
				return nil, errCert
			}
			data = append(append(data, text...), '\n')
		}
	}
	found, whole := blocks(data)
	switch {
	case !whole && bytes.Contains(data, []byte("\ufeff")):
		return nil, invalid("the tls-cert has a byte-order mark; save each of its files as UTF-8 without one")
	case !whole:
		return nil, invalid("a PEM block of the tls-cert is damaged; store the files as they were issued")
	case len(found) > maxCertificates:
		return nil, invalid("a tls-cert can have at most %d PEM blocks", maxCertificates)
	}
	return found, nil
}

var errCert = invalid("a tls-cert must be PEM text, or a JSON object with PEM text in the field certificate and optionally in private_key and chain")

func certificatesAndKey(v Value) (all []*certificate, key *pem.Block, err error) {
	found, err := pemOf(v)
	if err != nil {
		return nil, nil, err
	}
	for _, block := range found {
		switch {
		case isCertificate(block):
			c, ok := certificateIn(block)
			if !ok {
				return nil, nil, invalid("a certificate of the tls-cert is not valid X.509")
			}
			all = append(all, c)
		case pemtext.IsPrivateKey(block) && pemtext.IsEncrypted(block):
			return nil, nil, invalid("the private key of a tls-cert must not have a passphrase, so that it can be validated; Conclave encrypts it at rest")
		case pemtext.IsPrivateKey(block) && key == nil:
			key = block
		case pemtext.IsPrivateKey(block):
			return nil, nil, invalid("a tls-cert can have only one private key")
		}
	}
	if len(all) == 0 {
		return nil, nil, errCert
	}
	return all, key, nil
}
