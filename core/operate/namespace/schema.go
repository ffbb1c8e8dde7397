package namespace

import (
	"github.com/conclave-secrets/conclave/engine/schema"
)

func namespaceSchema(t schema.Type) schema.Type {
	return t.With(
		schema.String("uuid", "The same as id."),
		schema.String("path", "The name with a trailing slash."),
		schema.Boolean("tainted", "Whether the namespace is being deleted."),
	)
}

func namespacesSchema(t schema.Type) schema.Type {
	return schema.Page("The paths of the child namespaces.", namespaceSchema(*t.Field("namespaces").Elem))
}

func shareSchema(t schema.Type) schema.Type {
	share := t.Field("share")
	share.Aliases = []string{"key"}
	return t.With(share).Require("share")
}

func sealStatusSchema(schema.Type) schema.Type {
	return schema.Fields(
		schema.Boolean("sealed", "Whether the namespace is sealed."),
		schema.Integer("t", "The number of key shares required to unseal."),
		schema.Integer("n", "The total number of key shares."),
		schema.Integer("progress", "The number of key shares submitted so far."),
		schema.String("type", schema.Compatibility),
		schema.Boolean("initialized", schema.Compatibility),
		schema.String("nonce", schema.Compatibility),
	)
}
