package agent

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/krl"
	"github.com/conclave-secrets/conclave/internal/sshkey"
)

// crlOf returns an empty CRL in PEM.
func crlOf(t testing.TB, issuer string, number int64) string {
	ca := &x509.Certificate{Subject: pkix.Name{CommonName: issuer}, SubjectKeyId: []byte(issuer), KeyUsage: x509.KeyUsageCRLSign}
	der, err := x509.CreateRevocationList(rand.Reader, &x509.RevocationList{Number: big.NewInt(number), NextUpdate: time.Unix(1, 0)}, ca, ed25519.NewKeyFromSeed(make([]byte, 32)))
	if err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: der}))
}

func krlOf(version uint64, serials ...uint64) string {
	return string(krl.List{Version: version, Serials: serials}.Marshal())
}

func TestTrustFiles(t *testing.T) {
	t.Parallel()
	a1, a2, b1, key := crlOf(t, "a", 1), crlOf(t, "a", 2), crlOf(t, "b", 1), sshkey.New().Public()
	withCA := func(version uint64, serials ...uint64) string {
		return string(krl.List{Version: version, Serials: serials, Keys: [][]byte{[]byte("a CA")}}.Marshal())
	}
	for name, c := range map[string]struct {
		parts                  []string
		previous, want, reason string
	}{
		"newer KRL":            {parts: []string{krlOf(2, 7)}, previous: krlOf(1, 5), want: krlOf(2, 7)},
		"older KRL":            {parts: []string{krlOf(1, 7)}, previous: krlOf(2, 5), want: krlOf(2, 5, 7)},
		"KRL of the same time": {parts: []string{krlOf(2, 7)}, previous: krlOf(2, 5), want: krlOf(2, 5, 7)},
		"KRL that lost a CA":   {parts: []string{krlOf(2, 7)}, previous: withCA(1, 5), want: withCA(2, 7)},
		"KRL after other text": {parts: []string{krlOf(1, 7)}, previous: "text", want: krlOf(1, 7)},
		"truncated KRL":        {parts: []string{krlOf(1, 7)[:50]}, reason: "not a complete"},
		"two KRLs":             {parts: []string{krlOf(1, 7), krlOf(1, 8)}, reason: "share a file"},
		"CRLs of a chain":      {parts: []string{strings.TrimSpace(a2), b1}, previous: a1, want: a2 + b1},
		"older CRL":            {parts: []string{b1, a1}, previous: a2 + b1, reason: "older than 2"},
		"truncated CRL":        {parts: []string{a1 + b1[:60]}, reason: "not a CA"},
		"keys":                 {parts: []string{key, key}, want: key + key},
		"keys and CRL":         {parts: []string{key, a1}, reason: "share a file"},
		"web page":             {parts: []string{"<html>"}, reason: "not a CA"},
	} {
		got, err := joinTrust(c.parts, c.previous)
		if c.reason == "" && (err != nil || got != c.want) || c.reason != "" && (err == nil || !strings.Contains(err.Error(), c.reason)) {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

func TestRenewalTime(t *testing.T) {
	t.Parallel()
	issued := time.Unix(1e9, 0)
	for clock, want := range map[time.Duration][2]time.Duration{
		0: {34 * time.Minute, 40 * time.Minute}, -24 * time.Hour: {17 * time.Minute, 21 * time.Minute}, 24 * time.Hour: {17 * time.Minute, 21 * time.Minute},
	} {
		if got := renewalAfter(issued.Add(clock), issued.Add(-30*time.Second), issued.Add(time.Hour)); got < want[0] || got > want[1] {
			t.Errorf("with a clock that is off by %v, a certificate for an hour is renewed after %v", clock, got)
		}
	}
}

func TestParseCertificate(t *testing.T) {
	t.Parallel()
	c, err := ParseCertificate("tls=/pki/issue/web?common_name=a+b@example.com&alt_names=a,b&ttl=")
	if want := `{"alt_names":"a,b","common_name":"a+b@example.com","ttl":""}`; err != nil || c.Name != "tls" || c.Path != "pki/issue/web" || c.query().Input != want {
		t.Errorf("got %+v, %v", c, err)
	}
	for _, bad := range []string{"", "tls", "../x=pki/issue/web", "tls=pki/root/generate/internal", "tls=pki/issue/web?ttl", "tls=pki/issue/web?a=1&a=2"} {
		if _, err := ParseCertificate(bad); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}

func FuzzCertificatesAndTrust(f *testing.F) {
	f.Add(krlOf(1, 7), krlOf(2, 8))
	f.Add(crlOf(f, "a", 1), "tls=pki/issue/web?ttl=1h")
	f.Add(`{"signed_key": "x"}`, sshkey.New().Public())
	f.Fuzz(func(t *testing.T, a, b string) {
		if text, err := joinTrust([]string{a}, b); err == nil && text == "" {
			t.Error("a trust file is empty")
		}
		_, _ = parseIssued([]byte(a), nil)
		_, _ = ParseCertificate(b)
	})
}
