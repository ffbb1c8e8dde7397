package transit

import (
	"bytes"
	"context"
	"crypto"
	"crypto/rand"
	"crypto/x509"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

const maxCertificates, maxPEM = 10, 64 << 10

// certifiable returns a key that X.509 can describe.
func certifiable(call *engine.Call) (*key, error) {
	k, err := usableKey(call, call.Path)
	if err == nil && (!k.kind.signs() || k.kind.family == familyMLDSA || k.Derived) {
		return nil, invalid("certificates require an ECDSA, RSA or ed25519 key that is not derived")
	}
	return k, err
}

func signRequest(_ context.Context, call *engine.Call, in *conclavev1.TransitCSRRequest) (*conclavev1.TransitCSR, error) {
	k, err := certifiable(call)
	if err != nil {
		return nil, err
	}
	template, err := requestTemplate(in.Csr)
	if err != nil {
		return nil, err
	}
	j := &job{call: call, key: k, id: k.fullID()}
	number, m, err := j.writing(in.Version)
	if err != nil {
		return nil, err
	}
	signer, ok := m.private.(crypto.Signer)
	if !ok {
		return nil, errPublic
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, template, signer)
	if err != nil {
		return nil, invalid("cannot sign a request with the subject and extensions of csr")
	}
	j.count(number, opSign)
	j.audit()
	return &conclavev1.TransitCSR{Name: k.Name, Type: k.kind.name, Csr: encodePEM("CERTIFICATE REQUEST", der)}, nil
}

func requestTemplate(text string) (*x509.CertificateRequest, error) {
	if text == "" {
		return new(x509.CertificateRequest), nil
	}
	if blocks, err := pemtext.Blocks([]byte(text)); err == nil && len(blocks) == 1 && len(text) <= maxPEM {
		if given, err := x509.ParseCertificateRequest(blocks[0].Bytes); err == nil {
			return &x509.CertificateRequest{RawSubject: given.RawSubject, ExtraExtensions: given.Extensions}, nil
		}
	}
	return nil, invalid("csr must be one certificate request in PEM format")
}

func setCertificate(_ context.Context, call *engine.Call, in *conclavev1.TransitCertificateRequest) (*conclavev1.Nothing, error) {
	k, err := certifiable(call)
	if err != nil {
		return nil, err
	}
	number := in.Version
	if number == 0 {
		number = k.Latest
	}
	if err := k.checkForReading(number); err != nil {
		return nil, err
	}
	r, err := k.record(call.Tx, number)
	if err != nil {
		return nil, err
	}
	blocks, err := pemtext.Blocks([]byte(in.CertificateChain))
	if err != nil {
		return nil, invalid("certificate_chain must be in PEM format: %v", err)
	}
	if len(blocks) == 0 || len(blocks) > maxCertificates || len(in.CertificateChain) > maxPEM {
		return nil, invalid("certificate_chain must have 1 to %d certificates in PEM format", maxCertificates)
	}
	r.Certificates = nil
	for i, block := range blocks {
		certificate, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, invalid("block %d of certificate_chain is not a certificate", i+1)
		}
		if public, _ := marshalPublic(certificate.PublicKey); i == 0 && !bytes.Equal(public, r.PublicKey) {
			return nil, invalid("the first certificate is not for version %d of the key; the chain must start with its leaf", number)
		}
		r.Certificates = append(r.Certificates, block.Bytes)
	}
	return new(conclavev1.Nothing), engine.Store(call.Tx, k.path(versionPrefix, number), r)
}
