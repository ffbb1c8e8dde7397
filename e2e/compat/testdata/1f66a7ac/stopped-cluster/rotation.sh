# Functions for the rotation of the service shop/KIND. Source it with the kind, after the step that starts its server.
kind=$1
. ./$kind.sh
selected="DATABASE_URL --service shop/$kind --env prod"

accepts() { as shop "$(cat $kind.$1)" -e 'SELECT 1'; }
rejects() { accepts $1 2>&1 | grep 'Access denied'; }
rotate() { conclave env rotate $selected --here --yes "$@"; }
inspect() { conclave env inspect $selected; }
set_up() { conclave env schedule $selected --sql | sql; }

# asks_for_setup requires that a rotation fails with the command that prints the setup SQL.
asks_for_setup() {
  rotate "$@" >$kind.log 2>&1 && false
  cat $kind.log
  grep -F "conclave env schedule $selected --sql" $kind.log
}

# has requires that the variable has a password, and that the database accepts it.
has() {
  conclave env get $selected | grep -F "shop:$(cat $kind.$1)@"
  accepts $1
}
