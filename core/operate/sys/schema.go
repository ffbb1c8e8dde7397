package sys

import (
	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
)

// returns states a response with the given fields.
func returns(fields ...schema.Type) schema.Func { return schema.Is(schema.Fields(fields...)) }

var (
	helpSchema      = returns(schema.String("help", "The description of the path, as plain text."))
	versionSchema   = returns(schema.String("version", "The Vault API version that the server reports."))
	auditHashSchema = returns(schema.String("hash", "The keyed hash, as it appears in audit records."))
	randomSchema    = returns(schema.String("random_bytes", "The random bytes, in the requested encoding.").Sensitive())
	hashSchema      = returns(schema.String("sum", "The hash, in the requested encoding."))
	timeSchema      = returns(schema.Integer("set_back_seconds", "The number of seconds by which cluster time was set back."))
)

func corsSchema(schema.Type) schema.Type {
	return engine.ResponseOf(new(conclavev1.CorsConfig)).Null("allowed_headers")
}

func countSchema(what string) schema.Func {
	return returns(schema.Object("counters", "The counters.", schema.Object(what, "The counter.", schema.Integer("total", "The number in this namespace."))))
}

func versionHistorySchema(schema.Type) schema.Type {
	return schema.Page("The Vault API versions.", schema.Fields(
		schema.Time("timestamp_installed", "The creation time of the cluster CA."),
		schema.String("build_date", schema.Compatibility).OrNull(),
		schema.String("previous_version", schema.Compatibility).OrNull(),
	)).Without("next_after")
}

func sanitizedSchema(schema.Type) schema.Type {
	part := schema.Fields(schema.String("type", "The type of the component."), schema.StringMap("config", "The settings of the component."))
	return schema.Fields(
		schema.String("api_addr", "The URL of the node's HTTP API."),
		schema.String("cluster_addr", "The URL of the node's peer port."),
		schema.String("cluster_name", "The name of the cluster."),
		schema.Boolean("enable_ui", schema.Compatibility),
		schema.Array("listeners", "The HTTP listener.", part),
		schema.Array("seals", "The seal.", part),
		part.As("storage", "The storage backend."),
	)
}

func replicationSchema(schema.Type) schema.Type {
	return schema.Fields(
		schema.Object("dr", "Disaster recovery replication.", schema.String("mode", `The replication mode, such as "disabled", "primary" or "secondary".`)),
		schema.Object("performance", "Performance replication.", schema.String("mode", `Always "disabled".`)),
	)
}

func pluginSchema(schema.Type) schema.Type {
	return schema.Fields(
		schema.String("name", "The name of the plugin."),
		schema.String("version", "The version of the plugin."),
		schema.Boolean("builtin", "Always true."),
		schema.Strings("args", schema.Compatibility),
		schema.String("command", schema.Compatibility),
		schema.String("sha256", schema.Compatibility),
	)
}

func catalogSchema(t schema.Type) schema.Type {
	return schema.Fields(
		schema.Strings("auth", "The types of auth methods."),
		schema.Strings("secret", "The types of secrets engines."),
		schema.Strings("database", "The names of the database plugins."),
		schema.Array("detailed", "The details of each plugin.", pluginSchema(t).Only("name", "version", "builtin").With(
			schema.String("type", `"auth", "secret" or "database".`),
			schema.String("deprecation_status", schema.Compatibility),
		)),
	)
}

func hostInfoSchema(schema.Type) schema.Type {
	return schema.Fields(
		schema.Time("timestamp", "The time of the measurement."),
		schema.Array("cpu", "The vendor, model and clock rate of each processor.", schema.Map("", "", schema.Any("", ""))).OrNull(),
		schema.Array("cpu_times", "The seconds that the processors have spent in each state.", schema.Map("", "", schema.Any("", ""))),
		schema.Map("host", "The hostname, operating system and uptime.", schema.Any("", "")),
		schema.Map("memory", "The total, available, free and used memory, in bytes.", schema.Integer("", "")),
	)
}
