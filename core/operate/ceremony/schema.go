package ceremony

import (
	"github.com/conclave-secrets/conclave/engine/schema"
)

func keyStatusSchema(schema.Type) schema.Type {
	return schema.Fields(
		schema.Integer("term", "The number of the current encryption key."),
		schema.Time("install_time", "The time at which the key was installed."),
		schema.Integer("encryptions", "The number of writes since the key was installed."),
		schema.Integer("records", "The number of encrypted records."),
		schema.Integer("records_outdated", "The number of records that are not yet re-encrypted with the current key."),
	)
}
