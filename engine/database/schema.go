package database

import (
	"github.com/conclave-secrets/conclave/engine/schema"
)

func configSchema(t schema.Type) schema.Type {
	inside := t.Only(details...).As("connection_details", "The connection settings that are set. Passwords and private keys are never returned.").With(
		schema.String("max_connection_lifetime", `The maximum time for which a connection is reused, such as "30s".`),
		schema.String("ca_cert", "The same as tls_ca, for Redis."),
		schema.Boolean("insecure_tls", "The same as tls_skip_verify, for Redis."),
	)
	return t.Without(details...).Rename("root_rotation_statements", "root_credentials_rotate_statements").With(inside)
}

func configInput(t schema.Type) schema.Type { return t.RequireOne("connection_url", "host") }

func staticInput(t schema.Type) schema.Type {
	return t.RequireOne("rotation_period", "rotation_schedule")
}
