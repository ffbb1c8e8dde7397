# /etc/conclave/conclave.hcl of the voter east-1. See docs/operate/multi-datacenter.md.
node_id    = "east-1"
data_dir   = "/var/lib/conclave"
advertise  = "10.1.0.11"
names      = ["conclave.east.example.com"]
datacenter = "east"
zone       = "a"
