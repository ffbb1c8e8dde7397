package approle

import (
	"github.com/conclave-secrets/conclave/engine/schema"
)

func roleSchema(t schema.Type) schema.Type {
	return t.Without("role_id").With(schema.Boolean("local_secret_ids", schema.Compatibility))
}

func secretIDSchema(t schema.Type) schema.Type {
	return t.With(
		schema.Time("expiration_time", `The expiration time. "0001-01-01T00:00:00Z" if the secret ID never expires.`),
		schema.Time("last_updated_time", "The same as creation_time."),
	)
}

func customSecretIDInput(t schema.Type) schema.Type { return t.Require("secret_id") }
