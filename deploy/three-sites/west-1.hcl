# /etc/conclave/conclave.hcl of the voter west-1. See docs/operate/multi-datacenter.md.
node_id    = "west-1"
data_dir   = "/var/lib/conclave"
advertise  = "10.3.0.11"
names      = ["conclave.west.example.com"]
datacenter = "west"
zone       = "a"
