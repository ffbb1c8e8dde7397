# The configuration in the image. Set these variables, or mount your own file at /etc/conclave/conclave.hcl.
node_id    = env("CONCLAVE_NODE_ID")
data_dir   = "/var/lib/conclave"
advertise  = env("CONCLAVE_ADVERTISE", "")
names      = ["localhost", "127.0.0.1"]
datacenter = env("CONCLAVE_DATACENTER", "")
zone       = env("CONCLAVE_ZONE", "")

listen {
  telemetry = ":8213"
}
