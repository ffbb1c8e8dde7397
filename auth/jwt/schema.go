package jwt

import (
	"github.com/conclave-secrets/conclave/engine/schema"
)

func configSchema(t schema.Type) schema.Type {
	return t.With(schema.Object("provider_config", schema.Compatibility))
}

func roleSchema(t schema.Type) schema.Type {
	return t.Null("bound_claims").With(schema.Boolean("verbose_oidc_logging", schema.Compatibility))
}
