package kv

import (
	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
)

func putSchema(schema.Type) schema.Type {
	return schema.Fields(
		schema.Data("data", "The keys and values of the secret. In a patch, null removes a key."),
		schema.Object("options", "The options of the write.", schema.Integer("cas", "The version that must be current. 0 requires that the secret does not exist.")),
	).Require("data")
}

func versionSchema(schema.Type) schema.Type {
	return schema.Fields(
		schema.Integer("version", "The version number."),
		schema.Time("created_time", "The time at which the version was written."),
		schema.String("deletion_time", "The time at which the version was or will be deleted, in RFC 3339 format. Empty if there is none."),
		schema.Boolean("destroyed", "Whether the value was permanently destroyed."),
		schema.StringMap("custom_metadata", "The user-defined metadata of the secret.").OrNull(),
	)
}

func getSchema(t schema.Type) schema.Type {
	return schema.Fields(
		schema.Data("data", `The keys and values of the secret. A binary secret has the key "value", and "encoding" if the value is in base64.`).OrNull(),
		versionSchema(t).As("metadata", "The metadata of the version."),
	)
}

func subkeysSchema(t schema.Type) schema.Type {
	return getSchema(t).Without("data").With(schema.Map("subkeys", "The keys of the secret, with null in place of each value.", schema.Any("", "")))
}

func newestSchema(t schema.Type) schema.Type { return t.Only("versions") }

func namedSchema(t schema.Type) schema.Type {
	return schema.Fields(t.Field("versions").As("versions", "The version numbers.")).Require("versions")
}

// settingsSchema has the metadata that callers can write.
func settingsSchema(schema.Type) schema.Type {
	t := engine.InputOf(new(conclavev1.Metadata))
	class := t.Field("class")
	class.Allowed = nil
	for c := conclavev1.Class(1); conclavev1.Class_name[int32(c)] != ""; c++ {
		class.Allowed = append(class.Allowed, engine.ClassName(c))
	}
	return deleteAfter(t).With(class, schema.StringMap("custom_metadata", "User-defined metadata, with up to 64 keys. A write replaces it, and a patch merges it."))
}

// deleteAfter prefers Vault's name of the field.
func deleteAfter(t schema.Type) schema.Type {
	const ours, vaults = "delete_version_after_seconds", "delete_version_after"
	f := t.Field(ours).As(vaults, t.Field(ours).Description)
	f.Aliases = []string{ours}
	return t.Rename(ours, vaults).With(f)
}

func configSchema(t schema.Type) schema.Type {
	return deleteAfter(t).With(schema.String("delete_version_after", `The age at which versions are deleted, such as "720h0m0s". "0s" means never.`))
}

func metadataSchema(t schema.Type) schema.Type {
	settings := settingsSchema(t)
	return configSchema(engine.ResponseOf(new(conclavev1.Metadata))).With(
		settings.Field("class"),
		schema.StringMap("custom_metadata", "The user-defined metadata of the secret.").OrNull(),
		schema.Time("created_time", "The time at which the secret was created."),
		schema.Time("updated_time", "The time of the last update."),
		schema.Integer("current_version", "The latest version number."),
		schema.Integer("oldest_version", "The oldest retained version. 0 while the first version is retained."),
		schema.Map("versions", "The retained versions, by number.", versionSchema(t).Without("version", "custom_metadata")),
	)
}

func detailedSchema(t schema.Type) schema.Type {
	return schema.Page("The names. Directories end with a slash.", metadataSchema(t))
}

func historyInput(t schema.Type) schema.Type {
	versions := t.Field("versions")
	versions.Elem = new(versions.Elem.With(versions.Elem.Field("version").Require("version", "created")))
	return t.With(versions)
}
