# Configuration of this node. `conclave server --check-config` reports all problems of it at once; docs/operate/deploy.md, which lies in
# /usr/share/doc/conclave, takes you from here to a cluster.

# The name of this node, different on each.
node_id = "n1"

data_dir = "/var/lib/conclave"

# Where other nodes and clients reach this node. Default: its host name.
# advertise = "10.0.0.1"

# What else clients call this node, such as the name of a load balancer. Its certificate then has these host names and addresses, too.
# names = ["vault.example.com"]

# Where other nodes are. Needed only if all nodes got new addresses while the cluster was down.
# peers = ["10.0.0.2", "10.0.0.3"]

# Labels that keep the voters spread.
# datacenter = "dc1"
# zone       = "a"

# Join as a node that answers reads and never votes. After the join, `conclave operator role` changes that.
# replica = true

# How long the certificates of nodes are valid, 30s at least. A node renews its own when a third of that time is left.
# certificate_ttl = "720h"

# How long a leader may be silent before the others elect a new one. Three times the longest round trip between nodes, at least.
# election_timeout = "2s"

# How many megabits a second this node, as the leader, sends to members in other datacenters while they catch up. 0 is no limit.
# catch_up_mbps = 0

# Without this block, audit files are neither compressed nor deleted. See docs/govern/audit-log.md.
# audit {
#   compress            = true
#   max_age             = "400d"
#   max_size            = "50GiB"
#   delete_undelivered  = false    # whether max_size may delete records that a sink has not delivered
#   checkpoint_interval = "1m"
#   checkpoint_file     = "/mnt/witness/checkpoint"  # on other storage than data_dir, to detect a rollback of all disks
# }

# Where audit sinks that are added through the API, such as by `vault audit enable file`, may write files.
audit_sink_dir = "/var/log/conclave"

# An audit sink that the API cannot change, and that also works while the node is sealed. See docs/govern/siem.md.
# audit_sink "siem" {
#   type    = "syslog"
#   address = "tls://logs.example.com:6514"
# }

# A seal unseals the cluster after a cold start, once the key holders have approved it. See docs/operate/auto-unseal.md.
# seal "awskms" {
#   region     = "eu-west-1"
#   kms_key_id = "alias/conclave-unseal"
#   identity   = "instance"
# }

# listen {
#   http      = ":8200"           # clients of Vault's API
#   http_certificate = true       # only those who have a certificate of the cluster may connect to it
#   api       = ":8210"           # clients
#   peer      = ":8211"           # other nodes
#   gossip    = ":8212"           # other nodes, TCP and UDP
#   telemetry = "127.0.0.1:8213"  # /metrics, /healthz, /readyz
#
#   # Proxies that are trusted to report the client's address. See docs/operate/proxies.md.
#   proxy {
#     x_forwarded_for_authorized_addrs = ["10.0.0.10"]      # proxies that terminate TLS and set X-Forwarded-For
#     x_forwarded_for_hop_skips        = 0                  # one for each proxy in a chain after the first
#     proxy_protocol_authorized_addrs  = ["10.0.1.0/28"]    # proxies that start every connection with a PROXY header
#     proxy_protocol_ports             = ["http", "api"]    # the ports on which they do
#   }
# }
