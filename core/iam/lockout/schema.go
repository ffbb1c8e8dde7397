package lockout

import (
	"github.com/conclave-secrets/conclave/engine/schema"
)

func lockedUsersSchema(t schema.Type) schema.Type {
	method := schema.Fields(
		schema.String("mount_accessor", "The accessor of the auth method."),
		schema.Integer("counts", "The number of locked users of the auth method."),
		schema.Strings("alias_identifiers", "The login names that are locked out."),
	)
	namespace := schema.Fields(
		schema.String("namespace_id", `The ID of the namespace, or "root".`),
		schema.String("namespace_path", schema.Compatibility),
		schema.Integer("counts", "The number of locked users in the namespace."),
		schema.Array("mount_accessors", "The locked users, by auth method.", method),
	)
	return t.Only("next_after").With(
		schema.Array("by_namespace", "The locked users, by namespace.", namespace),
		schema.Integer("total", "The number of locked users on this page."),
	)
}
