package cert

import (
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"net/netip"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// kinds begin the names that are no common names, so that nobody has another's by a common name.
var kinds = []string{"spiffe:", "dns:", "email:", "uri:", "ip:", "subject:", "sha256:"}

// oneName is the name by which the method knows a certificate's holder, however often the
// certificate is renewed: its SPIFFE id or common name, or else the first of its alternative names
// in alphabetical order, since a renewed certificate may list them in another one. Different
// authorities can give the same name to different people, so those that don't trust each other
// belong in mounts of their own.
func (f *match) oneName() (string, error) {
	c := f.leaf()
	if id := spiffeID(c); id != "" {
		return id, nil
	}
	if name := commonName(c); name != "" {
		return name, nil
	}
	var uris, addresses []string
	for _, u := range c.URIs {
		uris = append(uris, u.String())
	}
	for _, ip := range c.IPAddresses {
		if a, ok := netip.AddrFromSlice(ip); ok {
			addresses = append(addresses, a.Unmap().String())
		}
	}
	for _, names := range []struct {
		kind string
		all  []string
	}{
		{"dns:", lower(c.DNSNames)}, {"email:", c.EmailAddresses}, {"uri:", uris}, {"ip:", addresses},
	} {
		if len(names.all) > 0 {
			return names.kind + slices.Min(names.all), nil
		}
	}
	if subject := c.Subject.String(); subject != "" {
		return "subject:" + subject, nil
	}
	if len(f.chains[0]) == 1 { // the role names this very certificate
		return fingerprint(c), nil
	}
	return "", fault.New(fault.Unauthenticated, "the certificate has no subject; reissue it with a common name or a subject alternative name")
}

// formerName is what the first release called a holder.
func formerName(c *x509.Certificate) string {
	return cmp.Or(spiffeID(c), commonName(c), fingerprint(c))
}

// commonName is "" if it looks like a name of another kind, which could be somebody else's.
func commonName(c *x509.Certificate) string {
	name := c.Subject.CommonName
	if slices.ContainsFunc(kinds, func(kind string) bool { return strings.HasPrefix(name, kind) }) {
		return ""
	}
	return name
}

func fingerprint(c *x509.Certificate) string {
	sum := sha256.Sum256(c.Raw)
	return "sha256:" + hex.EncodeToString(sum[:])
}
