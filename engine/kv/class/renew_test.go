package class

import (
	"crypto/x509"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

// Certificates are public, so one without its own key must not be renewed or revoked.
func TestLeafNeedsItsOwnKey(t *testing.T) {
	t.Parallel()
	ca := testca.New(t, "ca")
	own, other := ca.Issue(x509.Certificate{}), ca.Issue(x509.Certificate{})
	if _, err := Leaf(Value{Data: []byte(own.PEM() + own.KeyPEM())}); err != nil {
		t.Error(err)
	}
	if _, err := Leaf(Value{Data: []byte(other.PEM() + own.KeyPEM())}); err == nil {
		t.Error("a certificate was accepted with the key of another")
	}
}
