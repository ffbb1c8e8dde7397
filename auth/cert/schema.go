package cert

import (
	"github.com/conclave-secrets/conclave/engine/schema"
)

func crlSchema(t schema.Type) schema.Type {
	return t.With(schema.Map("serials", "The first 1,000 revoked serial numbers, in decimal, as the keys of empty objects.", schema.Fields()))
}
