//go:build accept && linux

package company

import (
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
)

const productionValues = `
conclave app create TEAM/orders
conclave team add TEAM developer --role developer --env dev
conclave kv put secret/TEAM/shared/prod/key value=$VALUE --class variables
conclave env set -a TEAM/orders -e prod KEY=$VALUE URL=postgres://app:$VALUE@db/app SHAPE=$SHAPE
conclave env set -a TEAM/orders -e prod --yes --ref 'SHARED=${secret/TEAM/shared/prod/key#value}'
`

const guesses = `
try() { echo "$ $*"; conclave "$@" 2>&1 || echo "exit code $?"; }
for e in dev prod; do
	on="-a TEAM/orders -e $e"
	try env set $on KEY=TEAM-Qx7mZp2Lk9Vw4Rt8 -o json
	try env list $on -o json
	try env inspect $on KEY -o json
	try env history $on KEY -o json
	try env annotate $on KEY --note guess
	try env leaked $on KEY --yes -o json
	try env leaked $on KEY --undo --reason mistake --yes
	try env rollback $on KEY --version 1 --dry-run
	try env check --service TEAM/orders --env $e
	try rotation why secret/TEAM/orders/$e/config
done
try read sys/variables/TEAM/orders/prod -o json
try kv readers secret/TEAM/shared/prod/key
`

// Two teams differ only in their production values, of which a member with a role in dev guesses
// one. Everything that the member is told must be the same in both.
func TestGuessesRevealNothingAboutProduction(t *testing.T) {
	t.Parallel()
	c := company.Start(t)
	// The basis is a digest of the places that a leak report lists, which have the team's name.
	varying := regexp.MustCompile(`\d{4}-\d\d-\d\d[T ][\d:.]+|"basis": "\w+"`)
	run := func(u *company.User, team, script string) string {
		return varying.ReplaceAllString(strings.ReplaceAll(u.Shell(strings.ReplaceAll(script, "TEAM", team)), team, "TEAM"), "")
	}
	const right, wrong = "alpha", "omega"
	for team, values := range map[string]string{right: "VALUE=TEAM-Qx7mZp2Lk9Vw4Rt8 SHAPE=1", wrong: "VALUE=TEAM-Hn3bYc6Js1Df5Ge0 SHAPE=text"} {
		c.Alice.Run("team", "create", team, "--admin", "lead")
		run(c.Lead, team, values+productionValues)
	}
	compare := func() {
		t.Helper()
		a, b := run(c.Developer, right, guesses), run(c.Developer, wrong, guesses)
		if contains(t, a, `"sources"`, `"credential"`); a != b || strings.Contains(a, "unknown flag") || strings.Contains(a, "unknown command") {
			t.Errorf("a right guess:\n%s\na wrong guess:\n%s", a, b)
		}
	}
	compare()

	// A reader of production sees the match, and the member's mark did not reach production.
	seen := run(c.Lead, right, "conclave env inspect -a TEAM/orders -e prod KEY")
	if contains(t, seen, "TEAM/orders (dev) KEY"); strings.Contains(strings.ReplaceAll(seen, "conclave env leaked", ""), "leaked") {
		t.Errorf("production is marked:\n%s", seen)
	}

	// The mark of production must not recognize a guess either.
	for _, team := range []string{right, wrong} {
		run(c.Lead, team, `conclave env leaked -a TEAM/orders -e dev KEY --undo --reason guess --yes
			conclave env unset -a TEAM/orders -e dev KEY
			conclave env leaked -a TEAM/orders -e prod KEY --yes`)
	}
	compare()
}
