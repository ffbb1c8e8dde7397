conclave auth enable approle
conclave write auth/approle/role/billing token_policies=billing
