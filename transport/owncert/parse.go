package owncert

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/rsa"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/pemtext"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// pemBoundary also matches lines whose dashes an editor has replaced, but no name such as FRONT-END
// in the text that OpenSSL writes between blocks.
var pemBoundary = lazyregexp.New(`\p{Pd}{2}[\pZ\s]*(BEGIN|END)|(BEGIN|END)[A-Z0-9\pZ]+\p{Pd}{2}`)

var errPKCS7 = errors.New("it is a PKCS #7 file; convert it with 'openssl pkcs7 -print_certs -in FILE -out NEW', adding '-inform der' if it is binary")

func parseBlocks(file []byte) (blocks []*pem.Block, err error) {
	if len(bytes.TrimSpace(file)) == 0 {
		return nil, errors.New("it is empty")
	}
	if textfile.IsUnmarked(file) {
		return nil, textfile.ErrUnmarked
	}
	text := textfile.UTF8(file)
	boundaries := len(pemBoundary.FindAllIndex(text, -1))
	if boundaries == 0 {
		return parseDER(file)
	}
	if blocks, err = pemtext.Blocks(text); err == nil && 2*len(blocks) != boundaries {
		return nil, errors.New("a PEM block lacks an intact BEGIN or END line; copy the whole file again")
	}
	return blocks, err
}

func parseDER(file []byte) (blocks []*pem.Block, err error) {
	if all, _ := x509.ParseCertificates(file); len(all) > 0 {
		for _, c := range all {
			blocks = append(blocks, &pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})
		}
		return blocks, nil
	}
	if _, err := pemtext.PrivateKey(&pem.Block{Bytes: file}); err == nil {
		return []*pem.Block{{Type: "PRIVATE KEY", Bytes: file}}, nil
	}
	var encrypted struct {
		Scheme struct{ ID asn1.ObjectIdentifier }
		Key    []byte
	}
	if _, err := asn1.Unmarshal(file, &encrypted); err == nil {
		return nil, pemtext.ErrEncrypted
	}
	var pkcs12 struct{ Version int }
	if _, err := asn1.Unmarshal(file, &pkcs12); err == nil && pkcs12.Version == 3 {
		return nil, errors.New("it is a PKCS #12 file; convert it with 'openssl pkcs12 -nodes -in FILE -out NEW'")
	}
	if _, err := asn1.Unmarshal(file, new(struct{ Type asn1.ObjectIdentifier })); err == nil {
		return nil, errPKCS7
	}
	return nil, errors.New("it is not a certificate or a key in PEM or DER format")
}

func parseCertificates(file []byte) (all []*x509.Certificate, err error) {
	blocks, err := parseBlocks(file)
	if err != nil {
		return nil, err
	}
	for i, b := range blocks {
		switch b.Type {
		case "PKCS7":
			return nil, errPKCS7
		case "CERTIFICATE", "TRUSTED CERTIFICATE", "X509 CERTIFICATE":
			var first asn1.RawValue // OpenSSL appends trust settings
			_, _ = asn1.Unmarshal(b.Bytes, &first)
			c, err := x509.ParseCertificate(first.FullBytes)
			if err != nil {
				return nil, fmt.Errorf("PEM block %d is not a valid certificate: %w", i+1, err)
			}
			all = append(all, c)
		}
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("it has no certificate, but a block of the type %.40s", blocks[0].Type)
	}
	return all, nil
}

func parseKey(file []byte) (key crypto.Signer, err error) {
	blocks, err := parseBlocks(file)
	if err != nil {
		return nil, err
	}
	for _, b := range blocks {
		if !pemtext.IsPrivateKey(b) {
			continue
		}
		next, err := pemtext.PrivateKey(b)
		if err != nil {
			return nil, err
		}
		if key != nil && !belongTogether(key, next.Public()) {
			return nil, errors.New("it has several private keys; keep only that of the certificate")
		}
		key = next
	}
	return key, checkKey(key)
}

func checkKey(key crypto.Signer) error {
	switch k := key.(type) {
	case nil:
		return errors.New("it has no private key; set tls_key_file to the file with the key")
	case *rsa.PrivateKey:
		if k.N.BitLen() < 2048 {
			return errors.New("clients reject RSA keys below 2048 bits; use a larger key")
		}
	case *ecdsa.PrivateKey:
		if k.Params().BitSize < 256 {
			return errors.New("TLS does not support the curve P-224; use P-256 or P-384")
		}
	}
	return nil
}

func belongTogether(key crypto.Signer, public crypto.PublicKey) bool {
	own, ok := key.Public().(interface{ Equal(crypto.PublicKey) bool })
	return ok && own.Equal(public)
}
