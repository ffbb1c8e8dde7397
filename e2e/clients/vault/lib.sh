# Vault's own command line, as its documentation uses it. Source it first.
set -euo pipefail
DIR=$(mktemp -d)
export HOME=$DIR # 'vault login' keeps its token there
trap 'jobs -p | xargs -r kill; wait; rm -rf "$DIR"' EXIT

# run STATUS PATTERN ARGUMENT... runs vault, and keeps what it has printed in $OUT.
run() {
  local want=$1 pattern=$2 status=0
  shift 2
  OUT=$(vault "$@" 2>&1) || status=$?
  if [[ $status != "$want" || ! $OUT =~ $pattern ]]; then
    printf 'line %s: vault %s ends with %s and\n%s\nand not with %s and %s\n' "${BASH_LINENO[-2]}" "$*" "$status" "$OUT" "$want" "$pattern" >&2
    exit 1
  fi
  echo "--- PASS: vault $1"
}

ok() { run 0 "$@"; }
refused() { run 2 "$@"; }

# shows FILE TEXT waits until a file has a text.
shows() {
  for _ in {1..600}; do
    if [[ $(cat "$1" 2>/dev/null) == "$2" ]]; then
      echo "--- PASS: $(basename "$1")"
      return
    fi
    sleep 0.1
  done
  printf '%s shows %s and not %s\n' "$1" "$(cat "$1")" "$2" >&2
  cat "$DIR"/*.log >&2
  exit 1
}
