package member

import (
	"github.com/conclave-secrets/conclave/engine/schema"
)

func haStatusSchema(schema.Type) schema.Type {
	return schema.Fields(schema.Array("nodes", "The nodes of the cluster.", schema.Fields(
		schema.String("hostname", "The ID of the node."),
		schema.String("api_address", "The URL of the HTTP API."),
		schema.String("cluster_address", "The URL of the peer port."),
		schema.Boolean("active_node", "Whether the node is the leader."),
		schema.Time("last_echo", "The time of the last contact with the leader. Null for the leader.").OrNull(),
		schema.String("version", "The Vault API version that the node reports."),
		schema.String("redundancy_zone", "The availability zone of the node."),
	)))
}

func raftSchema(schema.Type) schema.Type {
	return schema.Fields(schema.Object("config", "The Raft configuration.",
		schema.Integer("index", "The Raft index of the state that was read."),
		schema.Array("servers", "The nodes of the cluster.", schema.Fields(
			schema.String("node_id", "The ID of the node."),
			schema.String("address", "The peer address, as host:port."),
			schema.Boolean("leader", "Whether the node is the leader."),
			schema.Boolean("voter", "Whether the node counts toward the quorum."),
			schema.String("protocol_version", schema.Compatibility),
		)),
	))
}

func autopilotStateSchema(schema.Type) schema.Type {
	return schema.Fields(
		schema.Boolean("healthy", "Whether all nodes are healthy."),
		schema.Integer("failure_tolerance", "The number of voters that can fail without loss of the quorum."),
		schema.String("leader", "The ID of the leader."),
		schema.Strings("voters", "The IDs of the voters.").OrNull(),
		schema.Strings("non_voters", "The IDs of the other nodes.").OrNull(),
		schema.Map("servers", "The nodes, by ID.", schema.Fields(
			schema.String("id", "The ID of the node."),
			schema.String("name", "The same as id."),
			schema.String("address", "The peer address, as host:port."),
			schema.String("node_status", `"alive" or "failed".`),
			schema.String("last_contact", "The time since the last contact with the leader."),
			schema.Integer("last_index", "The index of the node's last log entry."),
			schema.Boolean("healthy", "Whether the node is reachable and ready."),
			schema.String("status", `"leader", "voter" or "non-voter".`),
			schema.StringMap("meta", schema.Compatibility).OrNull(),
		)),
	)
}

func autopilotConfigurationSchema(schema.Type) schema.Type {
	return schema.Fields(
		schema.String("last_contact_threshold", "The time without contact after which a node is unhealthy."),
		schema.Boolean("cleanup_dead_servers", schema.Compatibility),
		schema.String("dead_server_last_contact_threshold", schema.Compatibility),
		schema.Integer("max_trailing_logs", schema.Compatibility),
		schema.Integer("min_quorum", schema.Compatibility),
		schema.String("server_stabilization_time", schema.Compatibility),
		schema.Boolean("disable_upgrade_migration", schema.Compatibility),
	)
}
