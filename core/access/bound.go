package access

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"net/netip"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// Accepts checks what a token is bound to, and that a forwarded certificate is the one that was
// issued.
func (c *Caller) Accepts(remote string, certificate *x509.Certificate, now time.Time) error {
	if c.IsDisabled() {
		return ErrDisabled
	}
	if len(c.Bound) > 0 {
		at, err := netip.ParseAddrPort(remote)
		if err != nil || !slices.ContainsFunc(c.Bound, func(p netip.Prefix) bool { return p.Contains(at.Addr().Unmap()) }) {
			return fault.New(fault.Denied, "the token cannot be used from this address")
		}
	}
	if want := c.Token.GetCertificateSha256(); len(want) > 0 {
		if certificate == nil {
			return fault.New(fault.Denied, "the token requires its client certificate")
		}
		if got := sha256.Sum256(certificate.Raw); !bytes.Equal(want, got[:]) {
			return fault.New(fault.Denied, "the token is bound to a different client certificate")
		}
		if now.After(certificate.NotAfter) { // TLS has not looked at it
			return fault.New(fault.Unauthenticated, "the token's client certificate has expired; log in again with a new one")
		}
	}
	return nil
}
