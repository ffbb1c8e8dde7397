package pki

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"net/url"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/engine"
)

// A role that can issue a certificate which an auth role accepts is a way to log in. Both sides
// have patterns, so the check tries sample names from each: it can miss an overlap, but invents
// none.

// maxSamples bounds the names that are tried of each side.
const maxSamples = 64

func satisfyingRoles(call *engine.Call, rule *engine.TrustRule) (names []string, err error) {
	if trusted, err := isTrusted(call, rule); !trusted {
		return nil, err
	}
	for _, r := range allRoles(call) {
		if r.satisfies(call, rule) {
			names = append(names, r.Name)
		}
	}
	return names, nil
}

// warnOfLogins follows the write of a role.
func (r *Role) warnOfLogins(call *engine.Call) error {
	if call.Options.Trust == nil {
		return nil
	}
	rules, err := call.Options.Trust.Rules(call)
	var paths []string
	for _, rule := range rules {
		trusted, err := isTrusted(call, rule)
		if err != nil {
			return err
		}
		if trusted && len(paths) < 10 && r.satisfies(call, rule) {
			paths = append(paths, rule.Role)
		}
	}
	if len(paths) > 0 {
		call.Warn("anyone who can issue a certificate with this role can log in with %s; to prevent that, set client_flag=false or narrow the names", strings.Join(paths, ", "))
	}
	return err
}

// isTrusted considers every issuer, because a request can choose one other than the role's.
func isTrusted(call *engine.Call, rule *engine.TrustRule) (bool, error) {
	issuers, err := Issuers(call)
	return slices.ContainsFunc(issuers, func(i *Issuer) bool {
		return i.can(usageIssue) && slices.ContainsFunc(rule.CAs, func(ca *x509.Certificate) bool {
			return slices.ContainsFunc(i.chain, func(c *x509.Certificate) bool {
				return identityOf(c) == identityOf(ca) || mayHaveSigned(ca, c) && c.CheckSignatureFrom(ca) == nil
			})
		})
	}), err
}

func (r *Role) satisfies(call *engine.Call, rule *engine.TrustRule) bool {
	t := &x509.Certificate{Subject: pkix.Name{OrganizationalUnit: r.Ou}}
	if r.applyUsages(t) != nil || len(t.ExtKeyUsage)+len(t.UnknownExtKeyUsage) > 0 &&
		!slices.Contains(t.ExtKeyUsage, x509.ExtKeyUsageClientAuth) && !slices.Contains(t.ExtKeyUsage, x509.ExtKeyUsageAny) {
		return false
	}
	allows := func(n Names) bool { return r.CheckNames(call, n) == nil }
	commonNames, uris := []string{""}, []*url.URL{nil}
	for _, name := range r.samples(rule) {
		u, err := url.Parse(name)
		switch {
		case err == nil && u.Scheme != "" && allows(Names{URIs: []*url.URL{u}}):
			uris = append(uris, u)
		case strings.Contains(name, "@") && allows(Names{Emails: []string{name}}):
			t.EmailAddresses = append(t.EmailAddresses, name)
		case allows(Names{DNS: []string{name}}):
			t.DNSNames = append(t.DNSNames, name)
		}
		if allows(Names{CommonName: name}) {
			commonNames = append(commonNames, name)
		}
	}
	for _, t.Subject.CommonName = range commonNames {
		for _, u := range uris { // a certificate with a SPIFFE ID has no other URI
			if t.URIs = nil; u != nil {
				t.URIs = []*url.URL{u}
			}
			if (t.Subject.CommonName != "" || u != nil) && rule.Accepts(t) {
				return true
			}
		}
	}
	return false
}

func (r *Role) samples(rule *engine.TrustRule) []string {
	own := []string{"x", "localhost"}
	for _, pattern := range slices.Concat(r.AllowedDomains, r.AllowedUriSans) {
		name := strings.ReplaceAll(pattern, "*", "x")
		own = append(own, name, "x."+name)
	}
	own = own[:min(len(own), maxSamples)]
	var all []string
	for _, pattern := range rule.Patterns[:min(len(rule.Patterns), maxSamples)] {
		all = append(all, strings.ReplaceAll(pattern, "*", "x"))
		if before, ok := strings.CutSuffix(pattern, "*"); ok {
			for _, name := range own[:min(len(own), 8)] {
				all = append(all, strings.ReplaceAll(before, "*", "x")+name)
			}
		}
	}
	return append(own, all...)
}
