package kubernetes

import (
	"github.com/conclave-secrets/conclave/engine/schema"
)

func configSchema(t schema.Type) schema.Type {
	return t.With(schema.Boolean("use_annotations_as_alias_metadata", schema.Compatibility))
}
