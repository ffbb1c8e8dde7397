# /etc/conclave/conclave.hcl of the voter central-1. See docs/operate/multi-datacenter.md.
node_id    = "central-1"
data_dir   = "/var/lib/conclave"
advertise  = "10.2.0.11"
names      = ["conclave.central.example.com"]
datacenter = "central"
zone       = "a"
