package identity

import (
	"github.com/conclave-secrets/conclave/engine/schema"
)

func aliasSchema(t schema.Type) schema.Type {
	return t.With(schema.Boolean("local", schema.Compatibility))
}

// identitiesSchema has the fields of listWriter.info for entities, groups and aliases together.
func identitiesSchema(t schema.Type) schema.Type {
	info := *t.Field("key_info").Elem
	alias := aliasSchema(info.Field("alias")).Without("id", "name", "metadata", "creation_time", "last_update_time")
	info = info.Only("name", "aliases").With(alias.Fields...).With(info.Field("size").Fields...)
	return t.With(schema.Map("key_info", "The details of each key. The fields depend on whether entities, groups or aliases are listed.", info))
}
