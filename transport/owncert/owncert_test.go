package owncert

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

const host = "vault.example.com"

func intermediate(parent *testca.Pair, name string) *testca.Pair {
	return parent.Issue(x509.Certificate{Subject: pkix.Name{CommonName: name}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign})
}

func newSource(t *testing.T) *Source {
	dir := t.TempDir()
	return &Source{CertFile: filepath.Join(dir, "crt"), KeyFile: filepath.Join(dir, "key"), Names: []string{host}}
}

func (s *Source) replace(t *testing.T, certificate, key string) error {
	t.Helper()
	for file, text := range map[string]string{s.CertFile: certificate, s.KeyFile: key} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	_, err := s.Reload(time.Now())
	return err
}

func block(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

func TestFilesAsPeopleHaveThem(t *testing.T) {
	t.Parallel()
	root := testca.New(t, "Root")
	upper := intermediate(root, "Policy")
	lower := intermediate(upper, "Issuing")
	leaf := lower.Issue(x509.Certificate{DNSNames: []string{"*.example.com"}})
	chain, key := leaf.PEM()+lower.PEM()+upper.PEM(), leaf.KeyPEM()
	sec1, _ := x509.MarshalECPrivateKey(leaf.Key)
	for name, text := range map[string]string{
		"key last":    chain + key,
		"key first":   key + chain,
		"wrong order": root.PEM() + upper.PEM() + key + leaf.PEM() + lower.PEM(),
		"extras":      chain + chain + testca.New(t, "Other").PEM() + key,
		"Windows":     "\ufeff" + strings.ReplaceAll(chain+key, "\n", "\r\n"),
		"UTF-16":      "\xff\xfe" + strings.Join(strings.Split(chain+key, ""), "\x00") + "\x00",
		"indented":    strings.ReplaceAll(chain+key, "\n", "\n  "),
		"comments":    "subject=CN=FRONT-END CA\n" + chain + key,
		"joined":      strings.ReplaceAll(chain+key, "-\n-", "--"),
		"OpenSSL":     "Bag Attributes\n" + chain + block("EC PARAMETERS", []byte{6, 0}) + block("EC PRIVATE KEY", sec1),
	} {
		s := newSource(t)
		if err := s.replace(t, text, text); err != nil {
			t.Errorf("%s: %v", name, err)
		} else if !slices.EqualFunc(s.For("Vault.Example.com").Certificate, [][]byte{leaf.Certificate.Raw, lower.Certificate.Raw, upper.Certificate.Raw}, bytes.Equal) {
			t.Errorf("%s: another chain is served", name)
		}
		if s.For("") != nil || s.For("n1.example.com") != nil {
			t.Errorf("%s: it is served for a name that is not configured", name)
		}
	}
	s := newSource(t)
	if err := s.replace(t, string(lower.Certificate.Raw)+string(leaf.Certificate.Raw), string(sec1)); err != nil || !bytes.Equal(s.For(host).Certificate[0], leaf.Certificate.Raw) {
		t.Errorf("DER: %v", err)
	}
}

func TestBadReplacementsNameTheirCause(t *testing.T) {
	t.Parallel()
	root, s, names, now := testca.New(t, "Root"), newSource(t), []string{host}, time.Now()
	issuer := intermediate(root, "Issuing")
	files := func(template x509.Certificate) [2]string {
		leaf := issuer.Issue(template)
		return [2]string{leaf.PEM() + issuer.PEM(), leaf.KeyPEM()}
	}
	good := files(x509.Certificate{DNSNames: names})
	if err := s.replace(t, good[0], good[1]); err != nil {
		t.Fatal(err)
	}
	served, alone := s.For(host), strings.TrimSuffix(good[0], issuer.PEM())
	moved := intermediate(root, "Next").Issue(x509.Certificate{DNSNames: names})
	for want, bad := range map[string][2]string{
		"crt: it is empty":           {"", good[1]},
		`of the issuer "CN=Next"`:    {moved.PEM(), moved.KeyPEM()},
		"intact BEGIN":               {good[0] + strings.ReplaceAll(root.PEM(), "-----", "\u2014\u2013"), good[1]},
		"request a server":           files(x509.Certificate{DNSNames: names, ExtKeyUsage: []x509.ExtKeyUsage{}, UnknownExtKeyUsage: []asn1.ObjectIdentifier{{1, 2, 3}}}),
		"END line":                   {good[0][:len(good[0])-100], good[1]},
		"not valid base64":           {strings.Replace(good[0], "MII", "M?I", 1), good[1]},
		"has no certificate":         {good[1], good[0]},
		"key: it has no private key": {good[0], good[0]},
		"matches the private key":    {good[0], root.KeyPEM()},
		"several private keys":       {good[0], good[1] + root.KeyPEM()},
		"passphrase":                 {good[0], block("ENCRYPTED PRIVATE KEY", []byte{1})},
		"is encrypted":               {good[0], "\x30\x08\x30\x03\x06\x01\x2a\x04\x01\x01"},
		"PKCS #12":                   {"\x30\x05\x02\x01\x03\x30\x00", good[1]},
		"PKCS #7":                    {block("PKCS7", []byte{1}), good[1]},
		"the chain lacks":            {alone, good[1]},
		`of the issuer "CN=Issuing"`: {alone + root.PEM(), good[1]},
		"not valid for " + host:      files(x509.Certificate{Subject: pkix.Name{CommonName: host}}),
		"serverAuth":                 files(x509.Certificate{DNSNames: names, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}),
		"expired at":                 files(x509.Certificate{DNSNames: names, NotAfter: now.Add(-time.Hour)}),
		"not valid before":           files(x509.Certificate{DNSNames: names, NotBefore: now.Add(time.Hour), NotAfter: now.Add(2 * time.Hour)}),
	} {
		if err := s.replace(t, bad[0], bad[1]); err == nil || !strings.Contains(err.Error(), want) || s.For(host) != served {
			t.Errorf("want the previous certificate and an error with %q, got %v", want, err)
		}
	}

	early := files(x509.Certificate{DNSNames: names, NotBefore: now.Add(20 * time.Minute), NotAfter: now.Add(99 * time.Hour)})
	_ = s.replace(t, early[0], early[1])
	if changed, err := s.Reload(now.Add(21 * time.Minute)); !changed || err != nil {
		t.Errorf("a certificate that has become valid is not served: %v", err)
	}
	if !s.Expires().Equal(issuer.Certificate.NotAfter) || s.Expiring(now) != "" || !strings.Contains(s.Expiring(now.Add(45*time.Minute)), `"CN=Issuing" expires at`) {
		t.Errorf("the issuer does not limit the expiration %v", s.Expires())
	}
}

func FuzzFiles(f *testing.F) {
	root := testca.New(f, "Root")
	leaf := root.Issue(x509.Certificate{DNSNames: []string{host}})
	f.Add([]byte(leaf.KeyPEM() + root.PEM() + leaf.PEM()))
	f.Add(leaf.Certificate.Raw)
	f.Fuzz(func(t *testing.T, file []byte) {
		_, _ = parseBlocks(file)
		_, _ = parseDER(file)
		all, _ := parseCertificates(file)
		if key, err := parseKey(file); err == nil {
			if p, err := newPair(all, key); err == nil && !belongTogether(key, p.Leaf.PublicKey) {
				t.Error("the key is that of another certificate")
			}
		}
	})
}
