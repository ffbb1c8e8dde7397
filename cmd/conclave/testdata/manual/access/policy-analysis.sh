conclave kv put secret/billing/db user=app
conclave kv put secret/billing/smtp user=app
echo 'path "secret/data/billing/*" { capabilities = ["read", "delete"] }' | conclave policy write billing -
token=$(conclave token create --policy billing --name invoice --field token)
CONCLAVE_TOKEN=$token conclave read secret/data/billing/db
CONCLAVE_TOKEN=$token conclave read secret/data/billing/smtp
