for env in dev prod; do
  conclave kv put secret/payments/$env/db user=app --owner payments --env $env
done
echo 'path "secret/data/payments/prod/*" { capabilities = ["read"] }' | conclave policy write billing -
echo 'path "secret/data/payments/*" { capabilities = ["read", "update"] }' | conclave policy write payments -
echo 'path "auth/approle/role/billing/secret-id" { capabilities = ["update"] }' | conclave policy write deploy -
conclave auth enable approle
conclave write auth/approle/role/billing token_policies=billing
conclave write auth/approle/role/deploy token_policies=deploy
conclave write identity/group name=sre policies=payments member_entity_ids="$(conclave write identity/entity name=ada --field id)"
conclave operator cert issue ada --entity ada --policy default --out ada
conclave write identity/group name=security
