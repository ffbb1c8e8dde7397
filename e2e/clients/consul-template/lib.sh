# Renders secrets with consul-template, as its documentation has it, and changes them by curl. Source it first.
source "$(dirname "$0")/../curl/lib.sh"
DIR=$(mktemp -d)
trap 'jobs -p | xargs -r kill -INT; wait; rm -rf "$DIR"' EXIT # it takes no other signal to end

# render NAME TEMPLATE begins to render $DIR/NAME, with a token of its own. Secrets without a lease are looked at each second.
render() {
  local name=$1
  printf '%s\n' "$2" >"$DIR/$name.tpl"
  cat >"$DIR/$name.hcl" <<EOF
vault {
  default_lease_duration = "1s"
  renew_token            = true
}
template {
  source      = "$DIR/$name.tpl"
  destination = "$DIR/$name"
}
EOF
  expect 200 '"client_token"' POST auth/token/create --data '{"policies": ["consul-template"], "ttl": "10m"}'
  VAULT_TOKEN=$(field client_token) consul-template -config "$DIR/$name.hcl" -log-level info >&2 &
}

# shows NAME TEXT waits until a file is rendered with a text.
shows() {
  for _ in {1..600}; do
    [[ $(cat "$DIR/$1" 2>/dev/null) != "$2" ]] || return 0
    sleep 0.1
  done
  printf '%s shows %s and not %s\n' "$1" "$(cat "$DIR/$1")" "$2" >&2
  exit 1
}

expect 204 '' POST sys/policies/acl/consul-template --data '{"policy": "path \"template*\" { capabilities = [\"read\", \"list\", \"update\"] }"}'
