package cert

import (
	"crypto/x509"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// This file is for CAs that are PKI mounts of this cluster. Their revocations need no list.

// revokedHere includes the trusted CA itself, which may be a revoked intermediate.
func revokedHere(call *engine.Call, chain []*x509.Certificate) (bool, error) {
	if call.Options.Trust == nil {
		return false, nil
	}
	for _, c := range chain {
		if revoked, err := call.Options.Trust.Revoked(call, c); revoked || err != nil {
			return revoked, err
		}
	}
	return false, nil
}

// ruleOf leaves out required_extensions, which a role of a PKI mount may or may not satisfy.
func ruleOf(name string, r *conclavev1.CertRole) (*engine.TrustRule, error) {
	all, err := certificates(r.Certificate)
	t := &trusted{name: name, role: &conclavev1.CertRole{
		AllowedNames: r.AllowedNames, AllowedCommonNames: r.AllowedCommonNames, AllowedDnsSans: r.AllowedDnsSans,
		AllowedEmailSans: r.AllowedEmailSans, AllowedUriSans: r.AllowedUriSans, AllowedOrganizationalUnits: r.AllowedOrganizationalUnits,
	}}
	return &engine.TrustRule{
		Role: rolePrefix + name, CAs: slices.DeleteFunc(all, func(c *x509.Certificate) bool { return !c.IsCA }),
		Patterns: slices.Concat(r.AllowedNames, r.AllowedCommonNames, r.AllowedDnsSans, r.AllowedEmailSans, r.AllowedUriSans),
		Accepts:  func(c *x509.Certificate) bool { return t.takes(c) == nil },
	}, err
}

func trustRules(call *engine.Call) (rules []*engine.TrustRule, err error) {
	for _, name := range roles.Names(call.Tx) {
		r, err := roles.Get(call.Tx, name)
		if err != nil {
			return nil, err
		}
		rule, err := ruleOf(name, r)
		if err != nil {
			return nil, err
		}
		rules = append(rules, rule)
	}
	return rules, nil
}

func warnOfIssuingRoles(call *engine.Call, r *conclavev1.CertRole) error {
	rule, err := ruleOf(call.Path, r)
	if err != nil || call.Options.Trust == nil {
		return err
	}
	paths, err := call.Options.Trust.Satisfying(call, rule)
	if len(paths) > 10 {
		paths = append(paths[:10], "others")
	}
	if len(paths) > 0 {
		call.Warn("Anyone who can issue a certificate with these PKI roles can log in with this role: %s", strings.Join(paths, ", "))
	}
	return err
}
