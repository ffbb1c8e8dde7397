package token

import (
	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
)

func loginSchema(t schema.Type) schema.Type {
	return t.Rename("token", "client_token").Rename("ttl_seconds", "lease_duration").Rename("type", "token_type").Rename("policies", "token_policies").With(
		schema.Strings("policies", "All policies of the token, including identity_policies."),
		t.Field("mfa_requirement").Without("constraints").With(
			schema.Map("mfa_constraints", "The enforcements that the login must satisfy, by name.", engine.ResponseOf(new(conclavev1.MFAConstraint)).Without("name")),
		),
	).Null("policies", "token_policies", "metadata", "mfa_requirement")
}

func tokenSchema(t schema.Type) schema.Type {
	for from, to := range map[string]string{
		"token": "id", "metadata": "meta", "created": "issue_time", "expires": "expire_time", "renewed": "last_renewal", "ttl_seconds": "ttl",
		"creation_ttl_seconds": "creation_ttl", "explicit_max_ttl_seconds": "explicit_max_ttl", "period_seconds": "period",
	} {
		t = t.Rename(from, to)
	}
	return t.Without("latest", "certificate_sha256", "end", "path_suffix").With(
		schema.Time("expire_time", "The expiration time. Null if the token never expires."),
		schema.Integer("creation_time", "The creation time, in Unix seconds."),
		schema.Integer("last_renewal_time", "The time of the last renewal, in Unix seconds."),
		schema.String("role", "The token role that created the token."),
	).Null("expire_time", "issue_time", "meta", "policies")
}

func tokenRoleSchema(t schema.Type) schema.Type {
	return t.With(
		t.Field("token_period").As("period", "The same as token_period."),
		t.Field("token_explicit_max_ttl").As("explicit_max_ttl", "The same as token_explicit_max_ttl."),
	)
}

// by requires the one field that identifies the token at a route.
func by(name, other string) schema.Func {
	return func(t schema.Type) schema.Type { return t.Without(other).Require(name) }
}
