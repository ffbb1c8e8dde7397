conclave kv put secret/billing/db user=billing
conclave policy write billing - <<<'path "secret/data/billing/*" { capabilities = ["read"] }'
eval "$(cat aws.env)"
cat >agent.hcl <<HCL
directory  = "$PWD/secrets"
allow_disk = true
cluster {
  auth          = "auth/aws"
  role          = "billing"
  aws_server_id = "conclave.example.com"
}
fields "." { path = "secret/billing/db" }
HCL
