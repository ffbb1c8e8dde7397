# The page acts as alice. She did not issue dana's certificate, so dana can sign off her packs.
for name in alice dana; do
  conclave write identity/entity "name=$name"
  conclave operator cert issue "$name" --operator --entity "$name" --out "$name"
  conclave login --context "$name" --cert "$name/client.crt" --key "$name/client.key"
done
export CONCLAVE_CONTEXT=alice
