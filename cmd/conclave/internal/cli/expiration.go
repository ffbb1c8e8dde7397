package cli

import (
	"crypto/x509"
	"encoding/pem"
	"time"

	"github.com/conclave-secrets/conclave/crypto/ca"
)

// expirationWarning tells an operator that their own certificate expires soon, or returns "".
func expirationWarning(certificate []byte, now time.Time) string {
	block, _ := pem.Decode(certificate)
	if block == nil {
		return ""
	}
	leaf, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return ""
	}
	who, err := ca.Identify(leaf)
	if left := leaf.NotAfter.Sub(now); err != nil || who.Role != ca.Operator || left < 0 || left > min(14*24*time.Hour, leaf.NotAfter.Sub(leaf.NotBefore)/3) {
		return ""
	}
	return "your operator certificate expires at " + FormatTime(leaf.NotAfter) + "; get another with `conclave operator cert issue`, and log in with it"
}
