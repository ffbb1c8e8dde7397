# /etc/conclave/conclave.hcl of the replica east-replica. See docs/operate/multi-datacenter.md.
node_id    = "east-replica"
data_dir   = "/var/lib/conclave"
advertise  = "10.1.0.13"
names      = ["conclave.east.example.com"]
datacenter = "east"
zone       = "c"
replica    = true
