package cert

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestCRLOfOpenSSLWithoutANumber(t *testing.T) {
	t.Parallel()
	testsize.Heavy(t)
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip("it needs openssl")
	}
	s, ca, dir := setUp(t), testca.New(t, "ca"), t.TempDir()
	revoked := ca.Issue(x509.Certificate{Subject: pkix.Name{CommonName: "revoked"}})
	for name, text := range map[string]string{
		"ca.pem": ca.PEM() + ca.KeyPEM(), "revoked.pem": revoked.PEM(), "index": "",
		"config": "[ca]\ndefault_ca=c\n[c]\ndatabase=index\ndefault_md=sha256\ndefault_crl_days=7\ncertificate=ca.pem\nprivate_key=ca.pem\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	openssl := exec.Command("sh", "-ec", "openssl ca -config config -revoke revoked.pem >&2; openssl ca -config config -gencrl")
	openssl.Dir = dir
	crl, err := openssl.Output()
	if err != nil {
		t.Fatal(err)
	}
	s.must("certs/app", &conclavev1.CertRole{Certificate: ca.PEM()})
	s.must("crls/ca", &conclavev1.CertCRL{Crl: string(crl)})
	for leaf, want := range map[*testca.Pair]error{revoked: errRevoked, ca.Issue(x509.Certificate{}): nil} {
		if _, err := s.login("", leaf); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}
