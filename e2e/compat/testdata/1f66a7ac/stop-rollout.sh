# Saves a schedule with overlap, and rotates it while a program runs that fails with the second account.
set -e
. ./postgresql.env
cd bread
conclave run --context bread --app bake/bread --env dev -- sh -c 'case $DATABASE_URL in *bread_b:*) exit 1; esac; exec sleep 600' >../bread.log 2>&1 &
trap 'kill $!; wait' EXIT
await() { for _ in $(seq 600); do "${@:2}" 2>&1 | grep -q "$1" && return; sleep 0.2; done; "${@:2}"; cat ../bread.log; exit 1; }
await '1 of 1' conclave env rollout
conclave env schedule DATABASE_URL --every 30d --identity default --yes
conclave env schedule DATABASE_URL --sql | psql -X -v ON_ERROR_STOP=1
conclave env rotate DATABASE_URL --yes
await 'previous values again' conclave env rollout
