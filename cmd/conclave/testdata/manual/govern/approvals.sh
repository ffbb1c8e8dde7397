conclave kv put secret/prod/root user=admin
