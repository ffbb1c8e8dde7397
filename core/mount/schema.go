package mount

import (
	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
)

// omitted are the settings that a mount's form has outside of its config.
var omitted = append([]string{"description"}, beside...)

func optionsSchema() schema.Type {
	return schema.StringMap("options", `The options of the secrets engine. For kv, "version" is "1" or "2".`).OrNull()
}

func mountSchema(schema.Type) schema.Type {
	t := engine.ResponseOf(new(conclavev1.Mount)).Without("version_omitted", "labels")
	config := t.Field("config")
	return t.With(config.Without(omitted...), optionsSchema()).With(config.Only(beside...).Fields...).With(
		schema.String("deprecation_status", schema.Compatibility),
		schema.String("plugin_version", schema.Compatibility),
		schema.String("running_plugin_version", schema.Compatibility),
		schema.String("running_sha256", schema.Compatibility),
	)
}

func mountsSchema(t schema.Type) schema.Type {
	return schema.Map("", "The mounts, by path.", mountSchema(t).Without("path"))
}

func tunedSchema(t schema.Type) schema.Type {
	return t.Field("config").As("", "").Without(beside...).With(optionsSchema())
}

func tuneInput(t schema.Type) schema.Type { return t.Field("config").As("", "").With(optionsSchema()) }

func enableInput(t schema.Type) schema.Type {
	return enableMethodInput(t.Field("mount").As("", "").Only("type", "description", "required_metadata", "config"))
}

func enableMethodInput(t schema.Type) schema.Type {
	config := t.Field("config")
	return t.With(config.Without(beside...).With(optionsSchema()), optionsSchema()).With(config.Only(beside...).Fields...).Require("type")
}

// lockoutSchema describes lockoutForm.
func lockoutSchema(config schema.Type) schema.Type {
	t := config.Field("user_lockout_config")
	for _, f := range t.Fields {
		t = t.Rename(f.Name, "user_"+f.Name)
	}
	return t
}

func methodSchema(t schema.Type) schema.Type {
	config := engine.ResponseOf(new(conclavev1.AuthMethod)).Field("config")
	return mountSchema(t).Without("path", "required_metadata").With(
		config.Without(omitted...).With(lockoutSchema(config)),
		schema.String("type", `The type of the auth method, such as "approle".`),
	)
}

func methodsSchema(t schema.Type) schema.Type {
	return schema.Map("", "The auth methods, by path.", methodSchema(t))
}

func methodConfigSchema(t schema.Type) schema.Type {
	return t.Without(beside...).Without("user_lockout_config").With(lockoutSchema(t).Fields...)
}

func methodConfigInput(t schema.Type) schema.Type {
	lockout := t.Field("user_lockout_config")
	reset := lockout.Field("lockout_counter_reset_duration")
	reset.Aliases = []string{"lockout_counter_reset"}
	return t.With(lockout.With(reset), optionsSchema()).With(lockoutSchema(t).Fields...)
}

func visibleSchema(t schema.Type) schema.Type {
	return schema.Fields(
		methodsSchema(t).As("auth", "The auth methods, by path. Unauthenticated clients receive only description, options and type."),
		mountsSchema(t).As("secret", "The secrets engines, by path. Unauthenticated clients receive only description, options and type."),
	)
}

func moveSchema(schema.Type) schema.Type {
	return schema.Fields(
		schema.String("migration_id", "The ID of the move."),
		schema.Object("migration_info", "The status of the move.",
			schema.String("source_mount", "The previous path."),
			schema.String("target_mount", "The new path."),
			schema.String("status", `Always "success", because a move is complete when its request returns.`),
		),
	)
}
