package cert

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/auth"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// takes reports whether the rules of a role take whom a trusted certificate names.
func (t *trusted) takes(c *x509.Certificate) error {
	uris := make([]string, len(c.URIs))
	for i, u := range c.URIs {
		uris[i] = u.String()
	}
	if len(uris) > 1 && slices.ContainsFunc(uris, func(u string) bool { return strings.HasPrefix(u, "spiffe:") }) {
		return fault.New(fault.Unauthenticated, "a certificate with a SPIFFE ID must have exactly one URI SAN")
	}
	common, hosts := []string{c.Subject.CommonName}, lower(c.DNSNames)
	if names := t.role.AllowedNames; len(names) > 0 && !fits(names, slices.Concat(common, c.EmailAddresses)) && !fits(lower(names), hosts) {
		return t.refuses("allowed_names")
	}
	for _, rule := range []struct {
		name            string
		patterns, names []string
	}{
		{"allowed_common_names", t.role.AllowedCommonNames, common},
		{"allowed_dns_sans", lower(t.role.AllowedDnsSans), hosts},
		{"allowed_email_sans", t.role.AllowedEmailSans, c.EmailAddresses},
		{"allowed_uri_sans", t.role.AllowedUriSans, uris},
		{"allowed_organizational_units", t.role.AllowedOrganizationalUnits, c.Subject.OrganizationalUnit},
	} {
		if len(rule.patterns) > 0 && !fits(rule.patterns, rule.names) {
			return t.refuses(rule.name)
		}
	}
	for _, text := range t.role.RequiredExtensions {
		rule, err := parseExtension(text)
		if err != nil || !rule.holds(c) {
			return fault.Wrap(err, fault.Unauthenticated, "the certificate lacks an extension that the role %s requires (required_extensions)", t.name)
		}
	}
	return nil
}

func (t *trusted) refuses(rule string) error {
	return fault.New(fault.Unauthenticated, "the role %s does not allow the certificate's subject (%s)", t.name, rule)
}

func lower(names []string) []string {
	out := make([]string, len(names))
	for i, name := range names {
		out[i] = strings.ToLower(name)
	}
	return out
}

func fits(patterns, names []string) bool {
	return slices.ContainsFunc(names, func(name string) bool {
		return name != "" && slices.ContainsFunc(patterns, func(p string) bool { return engine.Glob(p, name) })
	})
}

// spiffeID returns the SPIFFE id of a certificate, if it has one.
func spiffeID(c *x509.Certificate) string {
	if len(c.URIs) == 1 && c.URIs[0].Scheme == "spiffe" {
		return c.URIs[0].String()
	}
	return ""
}

// extension is a rule for an extension: OID:value, where value is a pattern for text, or
// hex:OID:value for the exact DER.
type extension struct {
	id    string
	text  string
	exact []byte
}

func parseExtension(rule string) (*extension, error) {
	rest, inHex := strings.CutPrefix(rule, "hex:")
	id, value, ok := strings.Cut(rest, ":")
	e := &extension{id: id, text: value}
	if inHex {
		var err error
		e.exact, err = hex.DecodeString(value)
		ok = ok && err == nil && value != ""
	}
	if !ok || strings.Trim(id, "0123456789.") != "" || id == "" {
		return nil, fault.New(fault.Invalid, "required_extensions must have the form 1.2.3.4:text or hex:1.2.3.4:0c0474657874")
	}
	return e, nil
}

func (e *extension) holds(c *x509.Certificate) bool {
	return slices.ContainsFunc(c.Extensions, func(x pkix.Extension) bool {
		if x.Id.String() != e.id {
			return false
		}
		if e.exact != nil {
			return string(x.Value) == string(e.exact)
		}
		text, ok := extensionText(x.Value)
		return ok && engine.Glob(e.text, text)
	})
}

func extensionText(der []byte) (text string, ok bool) {
	rest, err := asn1.Unmarshal(der, &text)
	return text, err == nil && len(rest) == 0
}

func extensionMetadata(into map[string]string, c *x509.Certificate, ids []string) {
	for _, x := range c.Extensions {
		if text, ok := extensionText(x.Value); ok && slices.Contains(ids, x.Id.String()) {
			into[strings.ReplaceAll(x.Id.String(), ".", "-")] = auth.Display(text)
		}
	}
}
