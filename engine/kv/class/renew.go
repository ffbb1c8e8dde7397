package class

import (
	"crypto/x509"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

// Leaf returns the certificate of a tls-cert that has its private key.
func Leaf(v Value) (*x509.Certificate, error) {
	found, err := pemOf(v)
	if err != nil {
		return nil, err
	}
	first := slices.IndexFunc(found, isCertificate)
	if first < 0 || !slices.ContainsFunc(found, pemtext.IsPrivateKey) {
		return nil, invalid("the secret has no private key, and a new certificate would not match a key that is kept elsewhere; store the key with the certificate")
	}
	c, err := x509.ParseCertificate(found[first].Bytes)
	leaf, ok := certificateIn(found[first])
	if err != nil || !ok {
		return nil, invalid("the certificate has an unusual key or encoding; replace it manually once")
	}
	// Certificates are public, and a version may have been written without the class.
	if belongs, _ := leaf.hasKey(found[slices.IndexFunc(found, pemtext.IsPrivateKey)]); !belongs {
		return nil, invalid("the private key does not match the first certificate")
	}
	return c, nil
}

// WithKeyPair returns a tls-cert in the form of the present one. Other fields of an object stay.
func WithKeyPair(present Value, pair *engine.KeyPair) (Value, error) {
	return present.rewrite(func(v Value) (Value, error) { return withKeyPair(v, pair) })
}

func withKeyPair(present Value, pair *engine.KeyPair) (Value, error) {
	join := func(parts ...string) (text string) {
		for _, part := range parts {
			if part = strings.TrimSpace(part); part != "" {
				text += part + "\n"
			}
		}
		return text
	}
	if !present.Object {
		if found, _ := pemOf(present); len(found) > 0 && pemtext.IsPrivateKey(found[0]) {
			return Value{Data: []byte(join(pair.PrivateKey, pair.Certificate, pair.Chain))}, nil
		}
		return Value{Data: []byte(join(pair.Certificate, pair.Chain, pair.PrivateKey))}, nil
	}
	fields := map[string]string{"certificate": join(pair.Certificate)}
	for _, part := range [][2]string{{"chain", pair.Chain}, {"private_key", pair.PrivateKey}} {
		if present.has(part[0]) {
			fields[part[0]] = join(part[1])
		} else {
			fields["certificate"] += join(part[1])
		}
	}
	return present.with(fields)
}
