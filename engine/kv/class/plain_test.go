package class

import (
	"crypto/x509"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud/content"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

func plainString(text string) Value {
	return Value{Object: true, Data: content.Value{Data: []byte(text)}.KV().GetObject()}
}

func TestRotatedPlainStringStaysOne(t *testing.T) {
	t.Parallel()
	ca := testca.New(t, "ca")
	first, second := ca.Issue(x509.Certificate{}), ca.Issue(x509.Certificate{})
	for c, text := range map[conclavev1.Class]string{
		conclavev1.Class_CLASS_PASSWORD:       "old",
		conclavev1.Class_CLASS_ENCRYPTION_KEY: strings.Repeat("0f", 32),
		conclavev1.Class_CLASS_SSH_KEY:        "-----BEGIN",
		conclavev1.Class_CLASS_TLS_CERT:       first.PEM() + first.KeyPEM(),
	} {
		old := plainString(text)
		got, err := Generate(c, old, func() (string, error) { return "new", nil })
		if c == conclavev1.Class_CLASS_TLS_CERT {
			got, err = WithKeyPair(old, &engine.KeyPair{Certificate: second.PEM(), PrivateKey: second.KeyPEM()})
		}
		if err != nil {
			t.Fatal(c, err)
		}
		if _, err := Check(c, got); err != nil || !got.Object || got.plain().Object || Same(c, old, got) {
			t.Errorf("%v: the result is not a new plain string: %v", c, err)
		}
		if !Same(c, old, Value{Data: []byte(text)}) {
			t.Errorf("%v: a rewrite as raw bytes counts as a new value", c)
		}
	}
	if _, err := Generate(conclavev1.Class_CLASS_ENCRYPTION_KEY, plainString(strings.Repeat("!", 32)), nil); err == nil {
		t.Error("random bytes were stored in a string")
	}
}

func TestAddedFieldDoesNotReplaceAPlainString(t *testing.T) {
	t.Parallel()
	for doc, want := range map[string]bool{`{"value":"old","password":"new"}`: true, `{"password":"old"}`: true, `{"password":"new"}`: false} {
		if got := Same(conclavev1.Class_CLASS_PASSWORD, plainString("old"), Value{Object: true, Data: []byte(doc)}); got != want {
			t.Errorf("%s: got %t", doc, got)
		}
	}
}

func TestPlainConnectionStringIsTrimmed(t *testing.T) {
	t.Parallel()
	if got := Trim(conclavev1.Class_CLASS_DB_CREDENTIAL, plainString("postgres://db\n")); string(got) != `{"value":"postgres://db"}` {
		t.Errorf("got %s", got)
	}
}
