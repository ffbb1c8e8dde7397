# Changes a variable twice while two groups run. The check of one group fails with the second value.
set -e
cd rolls
run="conclave run --context rolls --service bake/rolls --env dev"
$run --group web --check 'test "$POOL" -gt 0' -- sleep 600 >../web.log 2>&1 &
$run --group worker -- sleep 600 >../worker.log 2>&1 &
trap 'kill -KILL $(jobs -p); cat ../web.log ../worker.log' EXIT
await() { for _ in $(seq 300); do "${@:2}" 2>&1 | grep -q "$1" && return; sleep 1; done; "${@:2}"; exit 1; }
await '2 of 2' conclave env rollout
conclave env set POOL=8 --wait
conclave env set POOL=0
await 'previous values again' conclave env rollout
