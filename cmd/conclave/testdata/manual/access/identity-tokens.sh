conclave auth enable approle
conclave write auth/approle/role/billing token_policies=billing role_id=billing bind_secret_id=false secret_id_bound_cidrs=127.0.0.0/8
conclave login --context billing --method approle role_id=billing
