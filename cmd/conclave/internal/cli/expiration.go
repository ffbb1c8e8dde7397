package cli

import (
	"crypto/x509"
	"time"

	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

// expirationWarning tells an operator that their own certificate expires soon, or returns "".
func expirationWarning(certificate []byte, now time.Time) string {
	leaf := operatorCertificate(certificate)
	if leaf == nil {
		return ""
	}
	if left := leaf.NotAfter.Sub(now); left < 0 || left > min(14*24*time.Hour, leaf.NotAfter.Sub(leaf.NotBefore)/3) {
		return ""
	}
	return "your operator certificate expires at " + FormatTime(leaf.NotAfter) + "; get another with `conclave operator cert issue`, and log in with it"
}

// operatorCertificate returns nil for anything else.
func operatorCertificate(certificate []byte) *x509.Certificate {
	leaf, err := pemtext.FirstCertificate(string(certificate))
	if err != nil {
		return nil
	}
	if who, err := ca.Identify(leaf); err != nil || who.Role != ca.Operator {
		return nil
	}
	return leaf
}
