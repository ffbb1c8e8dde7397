# /etc/conclave/conclave.hcl of the replica west-replica. See docs/operate/multi-datacenter.md.
node_id    = "west-replica"
data_dir   = "/var/lib/conclave"
advertise  = "10.3.0.12"
names      = ["conclave.west.example.com"]
datacenter = "west"
zone       = "b"
replica    = true
