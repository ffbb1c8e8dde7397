receiver=$1

# undone waits until exactly the steps with these numbers are not done.
undone() {
  local deadline=$((SECONDS + 60))
  until [[ $(conclave checklist | sed -n 's/^\([1-9]\) .*  not done  .*/\1/p' | xargs) == "$*" ]]; do
    ((SECONDS < deadline)) || { echo "line ${BASH_LINENO[0]}: want only these undone: $*"; conclave checklist; exit 1; }
    sleep 0.1
  done
}

conclave findings source create servers --owner payments
undone 1
conclave findings source delete servers --yes

conclave kv metadata put secret/payments/shop/prod/db --sensitivity ''
undone 2
conclave kv metadata put secret/payments/shop/prod/db --sensitivity high

echo 'path "secret/*" { capabilities = ["read"] }' | conclave policy write wide -
conclave write auth/approle/role/wide token_policies=wide
undone 3
conclave delete auth/approle/role/wide --yes
conclave kv metadata put secret/payments/shop/prod/db --env dev
undone 3
conclave kv metadata put secret/payments/shop/prod/db --env prod

conclave token create --policy default --period 1h >/dev/null
undone 4
eval "$(conclave checklist | sed -n 's/ *Next: //p')"

conclave audit sink remove siem --yes
undone 5
conclave audit sink add local file audit.json
conclave audit sink add filtered http "$receiver" --allow-loopback --exclude 'path=*'
undone 5
conclave checklist | grep 'has no unfiltered network sink'
conclave audit sink add siem http "$receiver" --allow-loopback

conclave findings source delete shop --yes
undone 1 6
conclave findings source create shop --owner payments
conclave scan --git --report shop shop
undone 6
conclave --context ci scan --git --report shop shop

conclave rotation policy payments max_age=36500d
undone 7
conclave rotation policy payments max_age=90d

conclave --context alice evidence create --framework soc2 --since 90d --signer entity:bob --out next.zip
undone 9
conclave --context bob evidence sign-off next.zip --yes

conclave --context alice breakglass setup --drill-every 1s --incident INC-1 --reason test --yes
conclave --context bob approval approve --kind breakglass INC-1 --yes
undone 8
