conclave kv put secret/app/db user=app
conclave policy write reports - <<<'path "secret/data/app/*" { capabilities = ["read"] }'
token=$(conclave token create --policy reports --name reports --field token)
CONCLAVE_TOKEN=$token conclave kv get secret/app/db
conclave kv put secret/app/db user=app2
