package pemtext

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
)

// FirstCertificate returns the first certificate of a text, which can also hold its chain and key.
func FirstCertificate(text string) (*x509.Certificate, error) {
	blocks, err := Blocks([]byte(text))
	if err != nil {
		return nil, err
	}
	for _, block := range blocks {
		if block.Type == "CERTIFICATE" {
			return x509.ParseCertificate(block.Bytes)
		}
	}
	return nil, errors.New("there is no PEM certificate")
}

// Pool returns the certificates of a CA bundle, and reports whether it has any.
func Pool(bundle string) (*x509.CertPool, bool) {
	pool := x509.NewCertPool()
	return pool, pool.AppendCertsFromPEM(intact(bundle))
}

// KeyPair returns a certificate chain with its private key.
func KeyPair(chain, key string) (tls.Certificate, error) {
	return tls.X509KeyPair(intact(chain), intact(key))
}

func intact(text string) []byte {
	blocks, _ := Blocks([]byte(text)) // a stored setting can have a damaged block
	return encode(blocks)
}
