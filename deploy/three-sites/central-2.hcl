# /etc/conclave/conclave.hcl of the voter central-2. See docs/operate/multi-datacenter.md.
node_id    = "central-2"
data_dir   = "/var/lib/conclave"
advertise  = "10.2.0.12"
names      = ["conclave.central.example.com"]
datacenter = "central"
zone       = "b"
