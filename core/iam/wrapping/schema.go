package wrapping

import (
	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
)

func lookupSchema(schema.Type) schema.Type {
	return engine.ResponseOf(new(conclavev1.WrapInfo)).Only("creation_path", "creation_time", "ttl").Rename("ttl", "creation_ttl")
}
