# /etc/conclave/conclave.hcl of the replica central-replica. See docs/operate/multi-datacenter.md.
node_id    = "central-replica"
data_dir   = "/var/lib/conclave"
advertise  = "10.2.0.13"
names      = ["conclave.central.example.com"]
datacenter = "central"
zone       = "c"
replica    = true
