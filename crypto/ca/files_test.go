package ca

import (
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/pem"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestFiles(t *testing.T) {
	t.Parallel()
	a, key := authority(t), mustKey(t)
	text, err := EncodeKey(key)
	if err != nil {
		t.Fatal(err)
	}
	sec1, _ := x509.MarshalECPrivateKey(key)
	old := pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: sec1})
	certificates := EncodeCertificates(a.Certificate(), a.Certificate())
	for _, file := range [][]byte{text.Expose(), old, append(certificates, text.Expose()...)} {
		if got, err := ParseKey(file); err != nil || !got.(*ecdsa.PrivateKey).Equal(key) {
			t.Errorf("another key came back: %v", err)
		}
	}
	for _, before := range []string{string(text.Expose()), "\ufeff"} {
		got, err := ParseCertificates(append([]byte(before), certificates...))
		if err != nil || len(got) != 2 || !got[0].Equal(a.certificate) {
			t.Errorf("%d certificates, %v", len(got), err)
		}
	}
}

func TestBadFiles(t *testing.T) {
	t.Parallel()
	block := func(kind string) []byte { return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: []byte("canary")}) }
	for _, file := range [][]byte{nil, []byte("canary"), block(keyBlock), block("EC PRIVATE KEY"), block("ENCRYPTED PRIVATE KEY")} {
		_, err := ParseKey(file)
		if !fault.Is(err, fault.Invalid) || strings.Contains(fault.Detail(err), "canary") {
			t.Errorf("%q: %v", file, err)
		}
	}
	for _, file := range [][]byte{nil, []byte("canary"), block(certificateBlock), block(keyBlock)} {
		if _, err := ParseCertificates(file); !fault.Is(err, fault.Invalid) {
			t.Errorf("%q: %v", file, err)
		}
	}
}
