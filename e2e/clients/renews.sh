# renews FILE waits until a file has had two different certificates.
renews() {
  local first='' now
  for _ in {1..1200}; do
    now=$(cat "$1" 2>/dev/null || true)
    if [[ $now == *'END CERTIFICATE'* && ${first:=$now} != "$now" ]]; then
      echo "--- PASS: $(basename "$1") is renewed"
      return
    fi
    sleep 0.1
  done
  printf '%s has not had two certificates\n' "$1" >&2
  cat "$DIR"/*.log >&2 || true
  exit 1
}
