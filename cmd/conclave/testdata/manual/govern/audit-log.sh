conclave kv put secret/app/db user=app
conclave operator cert issue alice --allow 'read:secret/data/app/*' --out alice
conclave login --context alice --cert alice/client.crt --key alice/client.key
conclave --context alice kv get secret/app/db
