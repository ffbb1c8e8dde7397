package cert

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ocsp"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

func critical(id asn1.ObjectIdentifier, der ...byte) []pkix.Extension {
	return []pkix.Extension{{Id: id, Critical: true, Value: der}}
}

// What a list had beside its entries was not read, so one with the changes since another, or with a
// part of the certificates, took the place of the whole, and revoked certificates logged in again.
func TestPartialListsReplaceNoWholeOne(t *testing.T) {
	t.Parallel()
	ca := testca.New(t, "ca")
	gone, other := ca.Issue(x509.Certificate{}), ca.Issue(x509.Certificate{})
	partial := map[string]struct {
		list string
		kind fault.Kind
		want string
	}{
		"a delta":            {ca.RevokeWith(9, critical(deltaIndicator, 2, 1, 1), other), fault.Invalid, "delta"},
		"an indirect list":   {ca.RevokeWith(9, critical(distributionPoint, 0x30, 3, 0x84, 1, 0xff), other), fault.Invalid, "indirect"},
		"an unknown one":     {ca.RevokeWith(9, critical(asn1.ObjectIdentifier{1, 2, 3}, 5, 0), other), fault.Invalid, "1.2.3"},
		"for users' alone":   {ca.RevokeWith(9, critical(distributionPoint, 0x30, 3, 0x81, 1, 0xff), other), fault.Precondition, "another name"},
		"of a part, unnamed": {ca.RevokeWith(9, critical(distributionPoint, 0x30, 0), other), fault.Precondition, "another name"},
	}
	for what, p := range partial {
		t.Run(what, func(t *testing.T) {
			text := ca.Revoke(1, gone)
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) }))
			defer server.Close()
			s := setUp(t)
			s.must("certs/app", &conclavev1.CertRole{Certificate: ca.PEM()})
			s.must("crls/ca", &conclavev1.CertCRL{Crl: text})
			if _, err := s.Call(engine.Write, "crls/ca", &conclavev1.CertCRL{Crl: p.list}); !fault.Is(err, p.kind) || !strings.Contains(err.Error(), p.want) {
				t.Errorf("it is stored in the place of the whole: %v", err)
			}
			s.must("crls/ca", &conclavev1.CertCRL{Url: server.URL})
			text = p.list
			node := setUp(t) // fetches all anew
			node.Mount.State = s.Mount.State
			if _, err := node.login("", gone); !fault.Is(err, fault.Unauthenticated) {
				t.Errorf("a revoked certificate logs in once it was fetched: %v", err)
			}
		})
	}
	s := setUp(t)
	s.must("certs/app", &conclavev1.CertRole{Certificate: ca.PEM()})
	s.must("crls/ca", &conclavev1.CertCRL{Crl: ca.Revoke(1, gone)})
	s.must("crls/users", &conclavev1.CertCRL{Crl: partial["for users' alone"].list})
	for _, c := range []*testca.Pair{gone, other} {
		if _, err := s.login("", c); !fault.Is(err, fault.Unauthenticated) {
			t.Errorf("a list of a part counts beside the whole: %v", err)
		}
	}
}

// merge returns one OCSP answer about all that others are about.
func merge(t *testing.T, signer *testca.Pair, answers ...[]byte) []byte {
	type basic struct {
		Data      asn1.RawValue
		Algorithm pkix.AlgorithmIdentifier
		Signature asn1.BitString
	}
	type response struct {
		Status asn1.Enumerated
		Inner  struct {
			Type asn1.ObjectIdentifier
			Body []byte
		} `asn1:"explicit,tag:0"`
	}
	type data struct {
		Responder asn1.RawValue
		Produced  time.Time `asn1:"generalized"`
		Responses []asn1.RawValue
	}
	var out response
	var inner basic
	var all data
	for i, der := range answers {
		var one data
		for _, step := range []struct {
			der  func() []byte
			into any
		}{
			{func() []byte { return der }, &out},
			{func() []byte { return out.Inner.Body }, &inner},
			{func() []byte { return inner.Data.FullBytes }, &one},
		} {
			if _, err := asn1.Unmarshal(step.der(), step.into); err != nil {
				t.Fatal(err)
			}
		}
		if i == 0 {
			all = one
		} else {
			all.Responses = append(all.Responses, one.Responses...)
		}
	}
	must := func(b []byte, err error) []byte {
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	inner.Data = asn1.RawValue{FullBytes: must(asn1.Marshal(all))}
	sum := sha256.Sum256(inner.Data.FullBytes)
	signature := must(ecdsa.SignASN1(rand.Reader, signer.Key, sum[:]))
	inner.Signature = asn1.BitString{Bytes: signature, BitLength: 8 * len(signature)}
	out.Inner.Body = must(asn1.Marshal(inner))
	return must(asn1.Marshal(out))
}

// An answer about several certificates could not be read and counted as none. With ocsp_fail_open
// whoever was revoked then logged in.
func TestAnswerAboutSeveralCertificates(t *testing.T) {
	t.Parallel()
	ca := testca.New(t, "ca")
	var body []byte
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(body) }))
	defer server.Close()
	s := setUp(t)
	s.must("certs/app", &conclavev1.CertRole{Certificate: ca.PEM(), OcspEnabled: true, OcspFailOpen: true})
	good, gone := ca.Issue(x509.Certificate{OCSPServer: []string{server.URL}}), ca.Issue(x509.Certificate{OCSPServer: []string{server.URL}})
	say := func(status int, c *testca.Pair) []byte {
		der, err := ocsp.CreateResponse(ca.Certificate, ca.Certificate, ocsp.Response{
			Status: status, SerialNumber: c.Certificate.SerialNumber, ThisUpdate: time.Now().Add(-time.Hour), NextUpdate: time.Now().Add(time.Hour), IssuerHash: crypto.SHA1,
		}, ca.Key)
		if err != nil {
			t.Fatal(err)
		}
		return der
	}
	body = merge(t, ca, say(ocsp.Good, good), say(ocsp.Revoked, gone))
	if _, err := s.login("", good); err != nil {
		t.Error(err)
	}
	if _, err := s.login("", gone); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("a revoked certificate logs in: %v", err)
	}
}
