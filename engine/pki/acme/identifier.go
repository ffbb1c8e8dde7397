package acme

import (
	"cmp"
	"crypto/x509"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const typeDNS, typeIP = "dns", "ip"

type identifier struct {
	Type  string `json:"type"`
	Value string `json:"value"`
}

// hostname is stricter than any role, because the name becomes part of a URL and of a DNS query.
// Its last label starts with a letter, so that no resolver reads the name as an IP address.
var hostname = lazyregexp.New(`^(\*\.)?([a-zA-Z0-9]([a-zA-Z0-9-]{0,61}[a-zA-Z0-9])?\.)*[a-zA-Z]([a-zA-Z0-9-]{0,61}[a-zA-Z0-9])?$`)

// canonical returns the one spelling of an identifier.
func (id identifier) canonical() (identifier, error) {
	switch id.Type {
	case typeDNS:
		if len(id.Value) > 253 || !hostname.MatchString(id.Value) {
			return id, reject(http.StatusBadRequest, "rejectedIdentifier", "%.260q is not a hostname in ASCII without a trailing dot", id.Value)
		}
		return identifier{typeDNS, strings.ToLower(id.Value)}, nil
	case typeIP:
		ip, err := netip.ParseAddr(id.Value)
		if err != nil || ip.Zone() != "" || ip.Is4In6() {
			return id, reject(http.StatusBadRequest, "rejectedIdentifier", "%.64q is not an IP address", id.Value)
		}
		return identifier{typeIP, ip.String()}, nil
	}
	return id, reject(http.StatusBadRequest, "unsupportedIdentifier", "the identifier type must be dns or ip")
}

// canonicalSet keeps the order of the identifiers, and drops repetitions.
func canonicalSet(all []identifier) (set []identifier, err error) {
	seen := map[identifier]bool{}
	for _, id := range all {
		if id, err = id.canonical(); err != nil {
			return nil, err
		}
		if !seen[id] {
			seen[id], set = true, append(set, id)
		}
	}
	return set, nil
}

func containsAll(set, wanted []identifier) bool {
	return !slices.ContainsFunc(wanted, func(id identifier) bool { return !slices.Contains(set, id) })
}

func namesOf(set []identifier) (names pki.Names) {
	for _, id := range set {
		if ip, err := netip.ParseAddr(id.Value); err == nil {
			names.IPs = append(names.IPs, ip.AsSlice())
		} else {
			names.DNS = append(names.DNS, id.Value)
		}
	}
	return names
}

// identifiersIn returns the names of a CSR or a certificate.
func identifiersIn(c *x509.Certificate) ([]identifier, error) {
	var all []identifier
	if cn := c.Subject.CommonName; cn != "" {
		kind := ""
		if _, err := netip.ParseAddr(cn); err == nil {
			kind = typeIP
		}
		all = append(all, identifier{cmp.Or(kind, typeDNS), cn})
	}
	for _, name := range c.DNSNames {
		all = append(all, identifier{typeDNS, name})
	}
	for _, ip := range c.IPAddresses {
		all = append(all, identifier{typeIP, ip.String()})
	}
	return canonicalSet(all)
}
