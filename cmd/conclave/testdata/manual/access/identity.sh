conclave policy write dev - <<<'path "secret/data/dev/*" { capabilities = ["read"] }'
conclave auth enable oidc
conclave auth enable userpass
conclave write auth/userpass/users/alice password=a-test-password
conclave login --context alice --method userpass username=alice <<<a-test-password
duplicate=$(conclave write identity/entity name=second-alice --field id)
