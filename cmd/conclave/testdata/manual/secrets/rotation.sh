conclave kv put secret/vendor/mail --class api-key api_key=a-test-key
conclave operator cert issue bob --operator --out bob
conclave login --context bob --cert bob/client.crt --key bob/client.key
