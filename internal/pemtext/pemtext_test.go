package pemtext_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/pemtext"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

func TestBundlesAsPeopleSaveThem(t *testing.T) {
	t.Parallel()
	first, second := testca.New(t, "first"), testca.New(t, "second")
	a, b := first.PEM(), second.PEM()
	want := x509.NewCertPool()
	want.AddCert(first.Certificate)
	want.AddCert(second.Certificate)
	for name, text := range map[string]string{
		"byte-order mark": "\ufeff" + a + b,
		"joined marks":    "\ufeff" + a + "\ufeff" + b,
		"CRLF":            strings.ReplaceAll(a+b, "\n", "\r\n"),
		"CR":              strings.ReplaceAll(a+b, "\n", "\r"),
		"indented":        "\t" + strings.ReplaceAll(a+b, "\n", "\n \u00a0"),
		"blank lines":     strings.ReplaceAll(a+b, "\n", "\n\n"),
		"one line":        strings.ReplaceAll(a+b, "\n", " "),
		"no line between": strings.TrimSpace(a) + b,
		"text":            "# FRONT-END CA\n" + a + "certificate    " + b + "the end",
		"commented out":   "\ufeff#" + testca.New(t, "distrusted").PEM() + a + b,
	} {
		if got, ok := pemtext.Pool(text); !ok || !got.Equal(want) {
			t.Errorf("%s: the pool has other CAs", name)
		}
		normalized, err := pemtext.Normalize(text)
		if got := x509.NewCertPool(); !got.AppendCertsFromPEM([]byte(normalized)) || !got.Equal(want) {
			t.Errorf("%s: crypto/x509 finds other CAs in the normalized text: %v", name, err)
		}
		if got, err := pemtext.FirstCertificate(text); err != nil || !got.Equal(first.Certificate) {
			t.Errorf("%s: another certificate is the first: %v", name, err)
		}
	}
	if _, err := pemtext.KeyPair("\ufeff"+a, "\ufeff"+first.KeyPEM()); err != nil {
		t.Error(err)
	}
	for _, text := range []string{"", "no PEM", "# Root\r\n" + a + "\n" + b + "# End"} {
		if got, err := pemtext.Normalize(text); got != text || err != nil {
			t.Errorf("%q became %q: %v", text, got, err)
		}
	}
}

func TestDamagedBlocksAreNamed(t *testing.T) {
	t.Parallel()
	good := testca.New(t, "CA").PEM()
	for text, want := range map[string]string{
		good + good[:200]: "block 2 lacks",
		good[:200] + good: "block 1 lacks",
		good[200:] + good: "block 1 lacks",
		good + good[200:]: "block 2 lacks",
		good + strings.Replace(good, "MI", "M?", 1): "block 2 is not valid base64",
	} {
		if _, err := pemtext.Normalize(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
		if _, ok := pemtext.Pool(text); !ok {
			t.Errorf("%s: a stored bundle has lost its intact block", want)
		}
	}
}

func TestPrivateKeys(t *testing.T) {
	t.Parallel()
	ec := testca.New(t, "CA").Key
	_, ed, _ := ed25519.GenerateKey(nil)
	r, err := rsa.GenerateKey(rand.Reader, 1024)
	if err != nil {
		t.Fatal(err)
	}
	sec1, _ := x509.MarshalECPrivateKey(ec)
	pkcs8, _ := x509.MarshalPKCS8PrivateKey(ed)
	for der, want := range map[string]any{string(sec1): ec.Public(), string(pkcs8): ed.Public(), string(x509.MarshalPKCS1PrivateKey(r)): r.Public()} {
		if got, err := pemtext.PrivateKey(&pem.Block{Bytes: []byte(der)}); err != nil || !reflect.DeepEqual(got.Public(), want) {
			t.Errorf("%T: %v", want, err)
		}
	}
	for _, block := range []*pem.Block{
		{Type: "ENCRYPTED PRIVATE KEY", Bytes: sec1},
		{Type: "EC PRIVATE KEY", Headers: map[string]string{"Proc-Type": "4,ENCRYPTED", "DEK-Info": "AES-128-CBC,00"}, Bytes: sec1},
	} {
		blocks, err := pemtext.Blocks(pem.EncodeToMemory(block))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := pemtext.PrivateKey(blocks[0]); !errors.Is(err, pemtext.ErrEncrypted) {
			t.Errorf("%s: %v", block.Type, err)
		}
	}
	if _, err := pemtext.PrivateKey(&pem.Block{Bytes: sec1[1:]}); err == nil {
		t.Error("a damaged key is accepted")
	}
}

func FuzzBlocks(f *testing.F) {
	f.Add("\ufeff" + testca.New(f, "CA").PEM())
	f.Fuzz(func(t *testing.T, text string) {
		blocks, err := pemtext.Blocks([]byte(text))
		if err == nil && !strings.Contains(text, "#") && len(blocks) != strings.Count(text, "-----BEGIN ") {
			t.Errorf("a block of %q is skipped without an error", text)
		}
		for _, block := range blocks {
			_, _ = pemtext.PrivateKey(block)
		}
	})
}
