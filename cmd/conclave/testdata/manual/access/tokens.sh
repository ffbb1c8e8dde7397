conclave kv put secret/billing/db user=billing
conclave policy write billing - <<<'path "secret/data/billing/*" { capabilities = ["read"] }'
conclave auth enable approle
conclave write auth/approle/role/billing token_policies=billing
conclave policy write web - <<<'path "secret/data/web/*" { capabilities = ["read"] }'
