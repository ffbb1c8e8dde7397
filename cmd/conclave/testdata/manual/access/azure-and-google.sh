conclave kv put secret/billing/db user=billing
conclave policy write billing - <<<'path "secret/data/billing/*" { capabilities = ["read"] }'
