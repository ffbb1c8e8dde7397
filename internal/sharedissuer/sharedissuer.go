// Package sharedissuer finds the JWT roles that would admit other customers of a hosted issuer.
//
// Every customer of such an issuer can get a token with any audience, and can choose claims such as
// a branch or an environment. So each issuer declares the claims that identify a customer, and no
// other claim restricts a role.
package sharedissuer

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Issuer is a service that signs the tokens of all its customers with the same keys.
type Issuer struct {
	name string
	// shared are the values of iss that all customers have, without "https://".
	shared []string
	// prefixes begin the URLs of its keys, and the values of iss that belong to one customer.
	prefixes []string
	// exact are the claims whose whole value identifies a customer.
	exact []string
	// globs are further such claims, each with a test of whether a pattern still does.
	globs map[string]func(pattern string) bool
	// example completes "set bound_subject, or ".
	example string
}

// Of returns the shared issuer of the tokens that a configuration accepts, or nil. If the
// configuration requires no issuer, its keys can belong to any, so iss of a verified token decides.
// Without a token, iss is empty.
func Of(config *conclavev1.JWTConfig, iss string) *Issuer {
	required := requiredBy(config)
	for i := range issuers {
		s := &issuers[i]
		if required != "" && slices.Contains(s.shared, normalize(required)) {
			return s
		}
		if required == "" && (s.owns(config.GetJwksUrl()) || s.owns(iss)) {
			return s
		}
	}
	return nil
}

func requiredBy(config *conclavev1.JWTConfig) string {
	return cmp.Or(config.GetOidcDiscoveryUrl(), config.GetBoundIssuer())
}

func normalize(address string) string {
	return strings.TrimSuffix(strings.TrimPrefix(strings.ToLower(address), "https://"), "/")
}

func (s *Issuer) owns(address string) bool {
	address = normalize(address)
	return slices.Contains(s.shared, address) || slices.ContainsFunc(s.prefixes, func(prefix string) bool { return strings.HasPrefix(address, prefix) })
}

// Problem returns why a role must be rejected, with the fix, or "". It quotes nothing of the role
// or the configuration. The issuer can be nil.
func (s *Issuer) Problem(role *conclavev1.JWTRole) string {
	if s == nil || s.isBound(role) {
		return ""
	}
	return fmt.Sprintf("the role does not identify one customer of %s; set its bound_subject, or %s", s.name, s.example)
}

// Doubt is Problem for a configuration that does not tell its issuer. It describes a role that
// every shared issuer's tokens are rejected for.
func Doubt(config *conclavev1.JWTConfig, role *conclavev1.JWTRole) string {
	isKnown := requiredBy(config) != "" || Of(config, "") != nil
	if isKnown || slices.ContainsFunc(issuers, func(s Issuer) bool { return s.isBound(role) }) {
		return ""
	}
	return "the config names no issuer, and the role rejects tokens of a shared one, such as GitHub Actions; " +
		"for such tokens, set its bound_subject or a claim that identifies you, and otherwise set bound_issuer in the config"
}

func (s *Issuer) isBound(role *conclavev1.JWTRole) bool {
	if role.GetBoundSubject() != "" {
		return true
	}
	for name, value := range role.GetBoundClaims().GetFields() {
		if s.identifies(strings.TrimPrefix(name, "/"), value, role.BoundClaimsType == "glob") {
			return true
		}
	}
	return false
}

// identifies tests each value of a list, because a token needs to match only one.
func (s *Issuer) identifies(claim string, value *structpb.Value, isGlob bool) bool {
	if list := value.GetListValue(); list != nil {
		return !slices.ContainsFunc(list.Values, func(v *structpb.Value) bool { return !s.identifies(claim, v, isGlob) })
	}
	isNarrow := s.globs[claim]
	if pattern := value.GetStringValue(); isGlob && strings.Contains(pattern, "*") {
		return isNarrow != nil && isNarrow(pattern)
	}
	return isNarrow != nil || slices.Contains(s.exact, claim)
}
