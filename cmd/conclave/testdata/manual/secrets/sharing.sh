conclave kv put secret/app/db user=app
conclave auth enable userpass
conclave write auth/userpass/users/bob password=a-test-password
conclave login --context bob --method userpass username=bob <<<a-test-password
