package pki

import (
	"bytes"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"math/big"
	"strings"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

const (
	// maxPEM limits a bundle or a list of CRLs, and maxDER a single certificate or CSR.
	maxPEM = 1 << 20
	maxDER = 64 << 10
	// maxSerial leaves room for CAs that exceed the 20 bytes of RFC 5280.
	maxSerial = 32

	certificateBlock = "CERTIFICATE"
	crlBlock         = "X509 CRL"
)

// Serial returns the canonical form of a serial number, such as 3a:0f:91.
func Serial(n *big.Int) string {
	if n.Sign() == 0 {
		return "00"
	}
	return colonHex(n.Bytes())
}

func colonHex(b []byte) string {
	out := make([]byte, 0, 3*len(b))
	for i := range b {
		if i > 0 {
			out = append(out, ':')
		}
		out = hex.AppendEncode(out, b[i:i+1])
	}
	return string(out)
}

var separators = strings.NewReplacer(":", "", "-", "")

func serialNumber(text string) (*big.Int, error) {
	digits := separators.Replace(strings.TrimSpace(text))
	if len(digits)%2 == 1 {
		digits = "0" + digits
	}
	b, err := hex.DecodeString(digits)
	if err != nil || len(b) == 0 || len(b) > maxSerial {
		return nil, invalid("a serial number must be hexadecimal, such as 3a:0f:91 or 3a-0f-91")
	}
	return new(big.Int).SetBytes(b), nil
}

// ParseSerial returns the canonical form of a hexadecimal serial number.
func ParseSerial(text string) (string, error) {
	n, err := serialNumber(text)
	if err != nil {
		return "", err
	}
	return Serial(n), nil
}

const serialBytes = 20

// newSerial returns a positive number of exactly 20 bytes, with 158 random bits.
func newSerial(call *engine.Call) *big.Int {
	b := call.RandomBytes(serialBytes)
	b[0] = b[0]&0x3f | 0x40
	return new(big.Int).SetBytes(b)
}

// newID returns a random ID in the form of a UUID.
func newID(call *engine.Call) string {
	h := hex.EncodeToString(call.RandomBytes(16))
	return h[:8] + "-" + h[8:12] + "-" + h[12:16] + "-" + h[16:20] + "-" + h[20:]
}

// toPEM has no final newline, as in Vault.
func toPEM(kind string, der []byte) string {
	return string(bytes.TrimSpace(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})))
}

func encode(format, kind string, der []byte) string {
	if format == "der" {
		return base64.StdEncoding.EncodeToString(der)
	}
	return toPEM(kind, der)
}

// pemBlocks returns all blocks of a field, which must have at least one.
func pemBlocks(field, text string) (blocks []*pem.Block, err error) {
	if len(text) > maxPEM {
		return nil, invalid("%s must be at most 1 MiB", field)
	}
	if blocks, err = pemtext.Blocks([]byte(text)); err != nil {
		return nil, invalid("%s: %v", field, err)
	}
	if len(blocks) == 0 {
		return nil, invalid("%s must be in PEM format, which starts with -----BEGIN", field)
	}
	return blocks, nil
}

// firstCertificate returns the first certificate of a field, which can also hold its chain and key.
func firstCertificate(field, text string) (*x509.Certificate, error) {
	blocks, err := pemBlocks(field, text)
	if err != nil {
		return nil, err
	}
	for _, b := range blocks {
		if b.Type == certificateBlock {
			return parseCertificate(field, b.Bytes)
		}
	}
	return nil, invalid("%s contains no certificate", field)
}

func parseCertificate(field string, der []byte) (*x509.Certificate, error) {
	cert, err := x509.ParseCertificate(der)
	if err != nil || len(der) > maxDER || len(cert.SerialNumber.Bytes()) > maxSerial {
		return nil, invalid("%s contains a certificate that is not valid X.509 or is larger than 64 KiB", field)
	}
	return cert, nil
}

// ParseCSR parses a certificate signing request in PEM or DER, and verifies its signature.
func ParseCSR(data []byte) (*x509.CertificateRequest, error) {
	csr, err := x509.ParseCertificateRequest(data)
	if err != nil {
		blocks, err := pemBlocks("csr", string(data))
		if err != nil {
			return nil, err
		}
		for _, b := range blocks {
			if !strings.HasSuffix(b.Type, "CERTIFICATE REQUEST") {
				continue
			}
			if csr != nil {
				return nil, invalid("csr contains several requests; send one at a time")
			}
			if csr, err = x509.ParseCertificateRequest(b.Bytes); err != nil {
				break
			}
		}
	}
	if csr == nil || len(csr.Raw) > maxDER {
		return nil, invalid("csr is not a valid certificate signing request of at most 64 KiB")
	}
	if _, _, err := describeKey(csr.PublicKey); err != nil { // before a huge key costs time
		return nil, err
	}
	if csr.CheckSignature() != nil {
		return nil, invalid("the signature of the CSR is invalid")
	}
	return csr, nil
}
