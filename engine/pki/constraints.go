package pki

import (
	"crypto/x509"
	"net"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// checkConstraints rejects names that clients would reject because of the name constraints of the
// issuer or one of its parents (RFC 5280, section 4.2.1.10).
func (i *Issuer) checkConstraints(n Names) error {
	dns := n.DNS
	if len(dns) == 0 && strings.Contains(n.CommonName, ".") && isDNSName(n.CommonName) { // as OpenSSL does
		dns = []string{n.CommonName}
	}
	for _, ca := range i.path {
		violated := func(name string) error {
			return invalid("the name constraints of the CA %q do not permit %s", shown(ca.Subject.CommonName), shown(name))
		}
		for _, name := range dns {
			if !permits(ca.PermittedDNSDomains, ca.ExcludedDNSDomains, name, inDomain) || wildcardCovers(name, ca.ExcludedDNSDomains) {
				return violated(name)
			}
		}
		for _, name := range n.Emails {
			if !permits(ca.PermittedEmailAddresses, ca.ExcludedEmailAddresses, name, inMailDomain) {
				return violated(name)
			}
		}
		for _, ip := range n.IPs {
			if !permits(ca.PermittedIPRanges, ca.ExcludedIPRanges, ip, (*net.IPNet).Contains) {
				return violated(ip.String())
			}
		}
		for _, u := range n.URIs {
			host, constrained := u.Hostname(), len(ca.PermittedURIDomains)+len(ca.ExcludedURIDomains) > 0
			if constrained && (host == "" || net.ParseIP(host) != nil) || !permits(ca.PermittedURIDomains, ca.ExcludedURIDomains, host, isHostOrBelow) {
				return violated(u.Redacted())
			}
		}
	}
	return nil
}

func permits[C, N any](permitted, excluded []C, name N, matches func(C, N) bool) bool {
	match := func(constraint C) bool { return matches(constraint, name) }
	return (len(permitted) == 0 || slices.ContainsFunc(permitted, match)) && !slices.ContainsFunc(excluded, match)
}

// isHostOrBelow is the rule for URIs and email domains: one host, or with a leading dot,
// subdomains.
func isHostOrBelow(constraint, host string) bool {
	constraint, host = lower(constraint), lower(host)
	return constraint == "" || host == constraint || constraint[0] == '.' && strings.HasSuffix(host, constraint)
}

func inDomain(constraint, name string) bool {
	return isHostOrBelow(constraint, name) || isHostOrBelow("."+constraint, name)
}

func inMailDomain(constraint, address string) bool {
	local, domain, _ := strings.Cut(address, "@")
	if mailbox, host, ok := strings.Cut(constraint, "@"); ok {
		return local == mailbox && lower(domain) == lower(host)
	}
	return isHostOrBelow(constraint, domain)
}

// wildcardCovers reports whether a wildcard name matches one of the hosts.
func wildcardCovers(name string, hosts []string) bool {
	label, domain, _ := strings.Cut(lower(name), ".")
	return strings.Contains(label, "*") && slices.ContainsFunc(hosts, func(host string) bool {
		first, rest, _ := strings.Cut(lower(host), ".")
		return first != "" && rest == domain && engine.Glob(label, first)
	})
}

// remainingPathLength returns how many intermediates can follow the issuer, or -1 for any number.
func (i *Issuer) remainingPathLength() int {
	remaining := -1
	for depth, ca := range i.path {
		if left := max(ca.MaxPathLen-depth, 0); (ca.MaxPathLen > 0 || ca.MaxPathLenZero) && (remaining < 0 || left < remaining) {
			remaining = left
		}
	}
	return remaining
}

// constrain adds the name constraints of a request to a CA certificate.
func constrain(t *x509.Certificate, in *conclavev1.PKICARequest) (err error) {
	domains := slices.Concat(in.PermittedDnsDomains, in.ExcludedDnsDomains, in.PermittedUriDomains, in.ExcludedUriDomains)
	for _, address := range slices.Concat(in.PermittedEmailAddresses, in.ExcludedEmailAddresses) {
		if !isEmail(address) {
			domains = append(domains, address)
		}
	}
	for _, domain := range domains {
		if !isDNSName(strings.TrimPrefix(domain, ".")) || strings.Contains(domain, "*") {
			return invalid("the name constraint %s must be a domain such as example.com or .example.com, without a *", shown(domain))
		}
	}
	t.PermittedDNSDomainsCritical = true
	t.PermittedDNSDomains, t.ExcludedDNSDomains = in.PermittedDnsDomains, in.ExcludedDnsDomains
	t.PermittedURIDomains, t.ExcludedURIDomains = in.PermittedUriDomains, in.ExcludedUriDomains
	t.PermittedEmailAddresses, t.ExcludedEmailAddresses = in.PermittedEmailAddresses, in.ExcludedEmailAddresses
	if t.PermittedIPRanges, err = ipRanges(in.PermittedIpRanges); err != nil {
		return err
	}
	t.ExcludedIPRanges, err = ipRanges(in.ExcludedIpRanges)
	return err
}

func ipRanges(texts []string) (ranges []*net.IPNet, err error) {
	for _, text := range texts {
		p, err := engine.Network(text)
		if err != nil {
			return nil, invalid("%s is not a network such as 10.0.0.0/8", shown(text))
		}
		ranges = append(ranges, &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())})
	}
	return ranges, nil
}
