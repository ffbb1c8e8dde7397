package quota

import (
	"github.com/conclave-secrets/conclave/engine/schema"
)

func leaseCountSchema(t schema.Type) schema.Type {
	return t.With(schema.String("type", `"rate-limit" or "lease-count".`), schema.Boolean("inheritable", schema.Compatibility))
}

func quotaSchema(t schema.Type) schema.Type {
	return leaseCountSchema(t).With(schema.String("role", schema.Compatibility))
}

func quotaConfigSchema(t schema.Type) schema.Type {
	return t.With(
		schema.Boolean("enable_rate_limit_audit_logging", schema.Compatibility),
		schema.Boolean("enable_rate_limit_response_headers", schema.Compatibility),
		schema.Strings("rate_limit_exempt_paths", schema.Compatibility),
	)
}
