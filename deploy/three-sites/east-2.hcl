# /etc/conclave/conclave.hcl of the voter east-2. See docs/operate/multi-datacenter.md.
node_id    = "east-2"
data_dir   = "/var/lib/conclave"
advertise  = "10.1.0.12"
names      = ["conclave.east.example.com"]
datacenter = "east"
zone       = "b"
