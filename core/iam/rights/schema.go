package rights

import (
	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
)

func capabilitiesSchema(schema.Type) schema.Type {
	return schema.Map("", `The capabilities, by path. For a single path, they are also under the key "capabilities".`, schema.Strings("", ""))
}

// capabilitiesInput is the input of a route that identifies the token by the given fields.
func capabilitiesInput(by ...string) schema.Func {
	return func(t schema.Type) schema.Type {
		return t.Only(append(by, "paths", "path")...).Require(by...).RequireOne("paths", "path")
	}
}

func resultantSchema(schema.Type) schema.Type {
	rule := schema.Fields(schema.Strings("capabilities", "The capabilities on the path."))
	return schema.Fields(
		schema.Boolean("root", "Whether the caller has the root policy."),
		schema.Map("exact_paths", "The rules for exact paths.", rule),
		schema.Map("glob_paths", "The rules for path prefixes.", rule),
	)
}

func policiesSchema(t schema.Type) schema.Type { return t.Rename("names", "keys").Null("keys") }

func policyTextsSchema(schema.Type) schema.Type {
	return schema.Page("The names of the policies.", engine.ResponseOf(new(conclavev1.ReadPolicyResponse)))
}

func legacyPolicySchema(t schema.Type) schema.Type {
	if !t.Has("policy") { // a write or a deletion
		return t
	}
	return t.Rename("policy", "rules")
}

func legacyPoliciesSchema(t schema.Type) schema.Type {
	return t.With(t.Field("keys").As("policies", "The same as keys."))
}
