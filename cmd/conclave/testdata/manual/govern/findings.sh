random() { printf 'a1B%s' "$(head -c 15 /dev/urandom | base64 | tr '+/' 'qz')"; }
password=$(random)
printf %s "$password" | conclave kv put secret/shop/admin password=- --class password
conclave rotation policy shop path='secret/shop/admin' max_age=90d rotator=generate
conclave write identity/group/name/payments type=internal
mkdir -p shop/.git
cd shop
printf 'ADMIN_PASSWORD=%s\nSMTP_PASSWORD=%s\n' "$password" "$(random)" >.env
echo '[{"RuleID": "jwt", "File": "app.py", "StartLine": 7, "Secret": "'"$(random)"'"}]' >../gitleaks.json
