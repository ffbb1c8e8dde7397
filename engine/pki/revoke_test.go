package pki_test

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"math/big"
	"testing"
	"time"

	"golang.org/x/crypto/ocsp"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/internal/fault"
)

type rawResponse = conclavev1.RawResponse

// ocsp asks by POST and by GET, which must agree.
func (m *mount) ocsp(cert, issuer *x509.Certificate) (*ocsp.Response, error) {
	m.t.Helper()
	request := must(ocsp.CreateRequest(cert, issuer, &ocsp.RequestOptions{Hash: crypto.SHA256}))
	post := enginetest.Call[*rawResponse](m.t, m.Mount, engine.Write, "ocsp", &conclavev1.RawRequest{Body: request})
	get := enginetest.Call[*rawResponse](m.t, m.Mount, engine.Read, "ocsp", &conclavev1.RawRequest{Tail: base64.StdEncoding.EncodeToString(request)})
	if !bytes.Equal(post.Body, get.Body) {
		m.t.Error("GET and POST differ")
	}
	return ocsp.ParseResponseForCert(post.Body, cert, issuer)
}

func TestOCSP(t *testing.T) {
	t.Parallel()
	m := newCA(t)
	root := parse(m.issuer("root").Certificate)
	b, leaf := m.issue("issue/web", cn("a.example.com"))
	if r := must(m.ocsp(leaf, root)); r.Status != ocsp.Good || !r.NextUpdate.Equal(leaf.NotAfter) {
		t.Errorf("a valid certificate has the status %d until %s", r.Status, r.NextUpdate)
	}
	never := &x509.Certificate{SerialNumber: big.NewInt(7)}
	if r := must(m.ocsp(never, root)); r.Status != ocsp.Unknown {
		t.Errorf("a serial number that was never issued has the status %d", r.Status)
	}
	m.write("root/generate/internal", fields{"common_name": "Root", "issuer_name": "other", "key_type": "ec"})
	if r := must(m.ocsp(leaf, parse(m.issuer("other").Certificate))); r.Status != ocsp.Unknown {
		t.Errorf("the certificate of another CA has the status %d", r.Status)
	}
	if _, err := m.ocsp(leaf, parse(newCA(t).issuer("root").Certificate)); !errors.Is(err, ocsp.ResponseError{Status: ocsp.Unauthorized}) {
		t.Errorf("a foreign issuer: %v", err)
	}
	m.write("roles/unstored", fields{"no_store": true})
	m.ok(engine.Delete, "roles/unstored", nil)
	if r := must(m.ocsp(never, root)); r.Status != ocsp.Good {
		t.Errorf("a certificate that may be unstored has the status %d", r.Status)
	}
	m.write("revoke", fields{"serial_number": b.SerialNumber, "reason": "superseded"})
	m.Options.RevocationHold = func(engine.Tx) error { return fault.New(fault.Precondition, "held") }
	if r := must(m.ocsp(leaf, root)); r.Status != ocsp.Revoked || r.RevocationReason != ocsp.Superseded || !r.RevokedAt.Equal(m.now) {
		t.Errorf("a revoked certificate has the status %d, reason %d, time %s", r.Status, r.RevocationReason, r.RevokedAt)
	}
	if _, err := m.ocsp(never, root); !errors.Is(err, ocsp.ResponseError{Status: ocsp.TryLater}) {
		t.Errorf("while revocations may be lost: %v", err)
	}
	if _, err := m.do(engine.Read, "crl", nil); err == nil {
		t.Error("a CRL is published while revocations may be lost")
	}
}

// A number must stand for the same bytes on every node, and never decrease.
func TestCRLNumbers(t *testing.T) {
	t.Parallel()
	m := newCA(t)
	last := m.crl("root")
	next := func(what string, entries int) {
		t.Helper()
		list := m.crl("root")
		if list.Number.Cmp(last.Number) <= 0 || len(list.RevokedCertificateEntries) != entries || list.NextUpdate.Sub(m.now) < 36*time.Hour || list.ThisUpdate.After(m.now) {
			t.Errorf("after %s: number %v after %v, %d entries, valid from %s to %s", what, list.Number, last.Number, len(list.RevokedCertificateEntries), list.ThisUpdate, list.NextUpdate)
		}
		node := &mount{Mount: enginetest.New(m.Engine), t: t} // with another clock and an empty cache
		if node.State = m.State; !bytes.Equal(node.crl("root").Raw, list.Raw) {
			t.Errorf("after %s, two nodes have different CRLs", what)
		}
		last = list
	}
	for i := range 2 {
		b, _ := m.issue("issue/web", cn("a.example.com"))
		m.write("revoke", fields{"certificate": b.Certificate, "reason": "key_compromise"})
		next("a revocation", i+1)
		if m.write("revoke", fields{"serial_number": b.SerialNumber}); !bytes.Equal(m.crl("root").Raw, last.Raw) || last.RevokedCertificateEntries[0].ReasonCode != 1 {
			t.Error("a second revocation changed the CRL, or the reason is missing")
		}
	}
	m.write("crl/rotate", nil)
	next("a rotation", 2)
	m.advance(24 * time.Hour)
	next("the expiration", 2)
	m.advance(24 * time.Hour)
	next("another day", 0)
	m.advance(26 * time.Hour)
	if keys := m.ok(engine.List, "certs/revoked", nil).(*conclavev1.NameList).Keys; len(keys) > 0 {
		t.Errorf("the revocations %v were not removed", keys)
	}
}

func TestCRLIsNotSentTwice(t *testing.T) {
	t.Parallel()
	m := newCA(t)
	again := &conclavev1.RawRequest{Headers: []*conclavev1.RawHeader{{Name: "If-None-Match", Value: m.ok(engine.Read, "crl/pem", nil).(*rawResponse).Headers[0].Value}}}
	if r := enginetest.Call[*rawResponse](t, m.Mount, engine.Read, "crl/pem", again); r.Status != 304 {
		t.Errorf("an unchanged CRL has the status %d", r.Status)
	}
	b, _ := m.issue("issue/web", cn("a.example.com"))
	m.write("revoke", fields{"serial_number": b.SerialNumber})
	if r := enginetest.Call[*rawResponse](t, m.Mount, engine.Read, "crl/pem", again); r.Status == 304 {
		t.Error("a changed CRL is not sent")
	}
}

func TestRevocationsDoNotConflict(t *testing.T) {
	t.Parallel()
	m := newCA(t)
	var traces []*enginetest.Trace
	for _, b := range []*bundle{m.write("issue/web", cn("a.example.com")).(*bundle), m.write("issue/web", cn("b.example.com")).(*bundle)} {
		traces = append(traces, m.Try(engine.Write, "revoke", &conclavev1.PKIRevokeRequest{SerialNumber: b.SerialNumber}))
	}
	for n, trace := range traces {
		if !m.State.Commit(trace.Tx) || len(m.crl("root").RevokedCertificateEntries) != n+1 {
			t.Errorf("revocation %d conflicts or is not listed", n+1)
		}
	}
}

func TestWhatCanBeRevoked(t *testing.T) {
	t.Parallel()
	m := newCA(t)
	m.ok(engine.Patch, "roles/web", fields{"no_store": true})
	b, leaf := m.issue("issue/web", cn("a.example.com"))
	other, _ := m.issue("issue/web", cn("a.example.com"))
	foreign, _ := newCA(t).issue("issue/web", cn("a.example.com"))
	m.rejects("revoke", fields{"serial_number": b.SerialNumber}, "send it in the field certificate")
	m.rejects("revoke", fields{"certificate": foreign.Certificate}, "no issuer of this mount")
	m.rejects("revoke", fields{"certificate": b.IssuingCa}, "is an issuer")
	m.rejects("revoke-with-key", fields{"certificate": b.Certificate}, "private_key")
	m.rejects("revoke-with-key", fields{"certificate": b.Certificate, "private_key": other.PrivateKey}, "does not match")
	if m.write("revoke-with-key", fields{"certificate": b.Certificate, "private_key": b.PrivateKey}); !lists(m.crl("root"), leaf) {
		t.Error("the unstored certificate is not listed")
	}
	m.advance(2 * time.Hour)
	if r := m.write("revoke", fields{"certificate": other.Certificate}).(*conclavev1.PKIRevocation); r.State != "expired" {
		t.Errorf("an expired certificate is %s", r.State)
	}
}

func TestSigningGivenCRLs(t *testing.T) {
	t.Parallel()
	m := newCA(t)
	sign := func(serials ...string) string {
		var entries []fields
		for _, s := range serials {
			entries = append(entries, fields{"serial_number": s, "revocation_time": "2020-01-01T00:00:00Z", "extensions": []fields{{"id": "2.5.29.21", "value": "CgEB"}}})
		}
		return m.write("issuer/root/sign-revocation-list", fields{"crl_number": 1, "revoked_certs": entries}).(*conclavev1.PKICRL).Crl
	}
	in := fields{"crl_number": 2, "format": "der", "crls": []string{sign("16", "17"), sign("00:10")}}
	list := must(x509.ParseRevocationList(must(base64.StdEncoding.DecodeString(m.write("issuer/root/resign-crls", in).(*conclavev1.PKICRL).Crl))))
	if e := list.RevokedCertificateEntries; len(e) != 2 || e[0].SerialNumber.Int64() != 16 || e[0].ReasonCode != 1 || list.Number.Int64() != 2 {
		t.Errorf("the combined list has %v", e)
	}
	newCA(t).rejects("issuer/root/resign-crls", in, "not a CRL that this issuer has signed")
}
