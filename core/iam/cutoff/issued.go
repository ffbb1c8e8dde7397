package cutoff

import (
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
)

// issuedTerms are the values of the terms that only the certificates of secrets engines match.
type issuedTerms struct{ roles, issuers, serials, names values }

// NamesIssued reports whether there are such terms.
func (s *Scope) NamesIssued() bool {
	return s.IssuingRole != "" || len(s.Issuers) > 0 || s.Serial != "" || s.Name != ""
}

// PlainSerial returns a serial number in the form of Scope.Serial.
func PlainSerial(text string) string {
	return strings.TrimLeft(strings.ToLower(strings.NewReplacer(":", "", "-", "").Replace(text)), "0")
}

// HasIssuingRole reports whether the term role holds for a role of a mount.
func (s *Scope) HasIssuingRole(mountPrefix, role string) bool {
	return s.issued.roles.include(mountPrefix + role)
}

// HasIssued reports whether these terms hold for a certificate.
func (s *Scope) HasIssued(mountPrefix string, c *engine.Issued) bool {
	return s.HasIssuingRole(mountPrefix, c.Role) && s.issued.issuers.include(mountPrefix+c.Issuer) &&
		(s.Serial == "" || s.issued.serials.include(PlainSerial(c.Serial))) &&
		s.issued.names.allow(func(selector string) bool { return hasName(c, selector) })
}

func hasName(c *engine.Issued, selector string) bool {
	return slices.ContainsFunc(c.Names, func(name string) bool { return engine.MatchName(selector, name) })
}

// NoteMatches adds the terms serial and name that a certificate matches to a set, as KEY=VALUE.
func (s *Scope) NoteMatches(c *engine.Issued, terms map[string]bool) {
	if s.Serial != "" {
		terms["serial="+PlainSerial(c.Serial)] = true
	}
	for _, selector := range s.issued.names {
		terms["name="+selector] = terms["name="+selector] || hasName(c, selector)
	}
}

// MayHaveIssued reports whether any certificate of a mount could be selected.
func (s *Scope) MayHaveIssued(v *state.View, m *mount.Mount) bool {
	if s.NamesCallers() && !s.NamesSecrets() {
		return true
	}
	inMount := func(value string) bool { return strings.HasPrefix(value, m.Prefix) }
	places := s.Mount == ""
	for place := range s.places {
		places = places || inMount(place)
	}
	return places && s.Covers(v) && s.issued.roles.allow(inMount) && s.issued.issuers.allow(inMount) &&
		(s.HasKind(m.Authority().Kind) || s.HasKind(engine.KindIssuer))
}

// hasIssuing evaluates a subject in a mount that issues certificates. The terms serial, name and
// issuer select existing certificates, and so no request.
func (s *Scope) hasIssuing(x *mount.Subject, name string) bool {
	role, isRole := strings.CutPrefix(name, x.Mount.Engine.Credentials.RolePrefix)
	if s.IssuingRole != "" && (!isRole || !s.HasIssuingRole(x.Mount.Prefix, role)) {
		return false
	}
	narrow := s.IssuingRole != "" || s.Kind != ""
	concerned := x.Route == nil || x.Route.Issues || x.Route.Anonymous || x.Action.Has(impact.Destroy) // ACME is anonymous
	return len(s.Issuers) == 0 && s.Serial == "" && s.Name == "" && (!narrow || concerned) &&
		(s.HasKind(x.Mount.Authority().Kind) || s.HasKind(engine.KindIssuer))
}
