package owncert

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/rsa"
	"crypto/x509"
	"encoding/asn1"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// pemBlock also matches blocks that are indented, or joined without a line break. encoding/pem
// skips those and damaged ones silently, which would drop a part of the chain.
var pemBlock = lazyregexp.New(`(?s)-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END [A-Z0-9 ]+-----`)

// pemBoundary also matches lines whose dashes an editor has replaced, but no name such as FRONT-END
// in the text that OpenSSL writes between blocks.
var pemBoundary = lazyregexp.New(`\p{Pd}{2}[\pZ\s]*(BEGIN|END)|(BEGIN|END)[A-Z0-9\pZ]+\p{Pd}{2}`)

var (
	errEncrypted = errors.New("the private key has a passphrase; remove it with 'openssl pkey -in FILE -out NEW'")
	errPKCS7     = errors.New("it is a PKCS #7 file; convert it with 'openssl pkcs7 -print_certs -in FILE -out NEW', adding '-inform der' if it is binary")
)

func parseBlocks(file []byte) (blocks []pem.Block, err error) {
	if len(bytes.TrimSpace(file)) == 0 {
		return nil, errors.New("it is empty")
	}
	if textfile.IsUnmarked(file) {
		return nil, textfile.ErrUnmarked
	}
	text := string(textfile.Lines(file))
	boundaries := len(pemBoundary.FindAllStringIndex(text, -1))
	if boundaries == 0 {
		return parseDER(file)
	}
	found := pemBlock.FindAllStringSubmatch(text, -1)
	if 2*len(found) != boundaries {
		return nil, errors.New("a PEM block lacks an intact BEGIN or END line; copy the whole file again")
	}
	for i, m := range found {
		if m[1] == "ENCRYPTED PRIVATE KEY" || strings.Contains(m[2], "Proc-Type:") {
			blocks = append(blocks, pem.Block{Type: "ENCRYPTED PRIVATE KEY"})
			continue
		}
		der, err := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(m[2]), ""))
		if err != nil {
			return nil, fmt.Errorf("PEM block %d is not valid base64; copy the file again", i+1)
		}
		blocks = append(blocks, pem.Block{Type: m[1], Bytes: der})
	}
	return blocks, nil
}

func parseDER(file []byte) (blocks []pem.Block, err error) {
	if all, _ := x509.ParseCertificates(file); len(all) > 0 {
		for _, c := range all {
			blocks = append(blocks, pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})
		}
		return blocks, nil
	}
	if signerIn(file) != nil {
		return []pem.Block{{Type: "PRIVATE KEY", Bytes: file}}, nil
	}
	var encrypted struct {
		Scheme struct{ ID asn1.ObjectIdentifier }
		Key    []byte
	}
	if _, err := asn1.Unmarshal(file, &encrypted); err == nil {
		return nil, errEncrypted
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
		if b.Type == "ENCRYPTED PRIVATE KEY" {
			return nil, errEncrypted
		}
		if !strings.HasSuffix(b.Type, "PRIVATE KEY") {
			continue
		}
		next := signerIn(b.Bytes)
		if next == nil {
			return nil, errors.New("the private key is damaged, or is not an RSA, ECDSA or Ed25519 key in PKCS #1, PKCS #8 or SEC 1 format")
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

// signerIn returns nil unless der is a private key that can sign.
func signerIn(der []byte) crypto.Signer {
	if key, err := x509.ParsePKCS1PrivateKey(der); err == nil {
		return key
	}
	if key, err := x509.ParseECPrivateKey(der); err == nil {
		return key
	}
	key, err := x509.ParsePKCS8PrivateKey(der)
	if signer, ok := key.(crypto.Signer); ok && err == nil {
		return signer
	}
	return nil
}

func belongTogether(key crypto.Signer, public crypto.PublicKey) bool {
	own, ok := key.Public().(interface{ Equal(crypto.PublicKey) bool })
	return ok && own.Equal(public)
}
