package cert

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

// A list had to fit in a record, which 100,000 entries do not.
func TestListsLargerThanARecord(t *testing.T) {
	t.Parallel()
	ca := testca.New(t, "ca")
	gone, good := ca.Issue(x509.Certificate{}), ca.Issue(x509.Certificate{})
	large := func(number int64, revoked *testca.Pair) *string {
		return new(ca.RevokeWith(number, nil, append(slices.Repeat([]*testca.Pair{ca}, 110_000), revoked)...))
	}
	var served atomic.Pointer[string]
	served.Store(large(2, gone))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, *served.Load()) }))
	defer server.Close()
	s := setUp(t)
	s.must("certs/app", &conclavev1.CertRole{Certificate: ca.PEM()})
	if _, err := s.Call(engine.Write, "crls/ca", &conclavev1.CertCRL{Crl: *served.Load()}); !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), "url") {
		t.Errorf("storing the list itself: %v", err)
	}
	s.must("crls/ca", &conclavev1.CertCRL{Url: server.URL})
	if _, err := s.login("", gone); err != errRevoked {
		t.Errorf("a revoked certificate: %v", err)
	}
	if _, err := s.login("", good); err != nil {
		t.Errorf("a valid certificate: %v", err)
	}
	for what, text := range map[string]string{"nothing": "", "an older list": ca.Revoke(1)} {
		served.Store(&text)
		restarted := setUp(t)
		restarted.Mount.State = s.Mount.State
		if _, err := restarted.login("", gone); err != errNotFetched {
			t.Errorf("a node that has fetched %s: %v", what, err)
		}
	}
}

// A partial list was taken without a word, as if it were complete.
func TestScopeOfAListIsRead(t *testing.T) {
	t.Parallel()
	ca := testca.New(t, "ca")
	for want, scope := range map[string][]pkix.Extension{
		"":                        critical(asn1.ObjectIdentifier{2, 5, 29, 28}, 0x30, 3, 0x81, 1, 0),
		"CA certificates":         critical(distributionPoint, 0x30, 3, 0x82, 1, 0xff),
		"some revocation reasons": critical(distributionPoint, 0x30, 4, 0x83, 2, 6, 0x40),
	} {
		if l, err := parseList([]byte(ca.RevokeWith(1, scope))); err != nil || l.coverage() != want {
			t.Errorf("the list should cover %q: %v", want, err)
		}
	}
	attributes := ca.RevokeWith(1, critical(distributionPoint, 0x30, 3, 0x85, 1, 0xff))
	if _, err := setUp(t).Call(engine.Write, "crls/ca", &conclavev1.CertCRL{Crl: attributes}); !fault.Is(err, fault.Invalid) {
		t.Errorf("a list of attribute certificates: %v", err)
	}
}
