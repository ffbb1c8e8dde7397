# Boots the server whose disk is the directory "server". Source it in a mount namespace of its own.
set -e
mount -t tmpfs -o mode=755 tmpfs /run
mkdir /run/server
mount --bind server /run/server
mount -t tmpfs -o mode=755 tmpfs /run/server/run
mkdir -p /run/server/run/systemd/system
PATH=$(dirname "${BASH_SOURCE[0]}"):$PATH
agent=conclave-agent@store.till.prod.service
file=/run/server/srv/till/.env
trap 'systemctl stop $agent; cat /run/units.log' EXIT

# adopt runs "conclave adopt". Exit code 3 means that exposed values are not replaced yet.
adopt() { conclave adopt "$@" --root /run/server --app store/till --env prod || test $? = 3; }

# await repeats a command until it succeeds.
await() {
  for _ in $(seq 600); do "$@" >/dev/null 2>&1 && return; sleep 0.1; done
  "$@"
}
