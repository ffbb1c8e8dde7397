//go:build accept && linux

package teamyear

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// grantsYear plays a team that reads no warning. It learns only whether a request has succeeded.
type grantsYear struct {
	*year
	grants
	names int
}

type grantsStep struct {
	name string
	take func(*grantsYear)
}

// verdict is what the model allows the server to do with a request.
type verdict int

const (
	mustSucceed verdict = iota
	// mayFail allows a rejection without effect, or the effect that the model states.
	mayFail
	mustFail
)

const (
	// auditor approves requests, and has no role.
	auditor = "auditor"
	// denyProduction is a policy that is broader than every generated rule.
	denyProduction = "no-prod"
)

var (
	colleagues   = []string{"ann", "ben", "cay"}
	services     = []string{"orders", "refunds"}
	environments = []string{"dev", "prod"}
	// grantsSituations must occur, or a comparison would have had nothing to find.
	grantsSituations = []string{
		noRole, expiredRole, deniedByPolicy, needsApproval, "granted read", "read through a share", "reference for a Vault client",
	}
)

func grantsSteps() []grantsStep {
	return slices.Concat(memberSteps, valueSteps, approvalSteps(), removalSteps(), protectionSteps())
}

func TestNobodyExceedsWhatWasGranted(t *testing.T) {
	t.Parallel()
	seed, seen := testsize.Seed(t), map[string]int{}
	for n := range testsize.Rounds(4, 1) {
		coretest.InVirtualTime(t, func(t *testing.T) {
			newGrantsYear(t, rand.New(rand.NewPCG(seed, uint64(n))), seen).play(testsize.Rounds(4, 2))
		})
	}
	for _, name := range grantsSituations {
		if seen[name] == 0 {
			t.Errorf("%q never occurred", name)
		}
	}
	t.Log(seen)
}

func newGrantsYear(t *testing.T, random *rand.Rand, seen map[string]int) *grantsYear {
	y := &grantsYear{year: &year{cluster: newCluster(t), random: random, seen: seen, reported: map[string]bool{}}}
	y.exposed, y.grants = map[string]bool{}, newGrants(y.now)
	y.Write("sys/teams/web", `{"admins": %q, "environments": ["dev", "prod"]}`, lead)
	y.Policy(denyProduction, `path "secret/data/+/+/prod/*" { capabilities = ["deny"] }`)
	y.token(auditor)
	for _, environment := range environments {
		y.roles = append(y.roles, grant{who: lead, environment: environment, role: admin})
		y.store(y.addSecret("web/shared/"+environment+"/db"), fields{"password": y.key()})
		for _, service := range services {
			app := newSecret("web/" + service + "/" + environment + "/config")
			y.apps = append(y.apps, app)
			y.as(lead).Write("sys/apps/"+app.app(), byAppRole)
			y.assign(lead, app, "PORT", y.number())
			y.assign(lead, app, "API_KEY", y.key())
		}
	}
	return y
}

// play deals each step from a shuffled deck, which it plays several times.
func (y *grantsYear) play(decks int) {
	deck := grantsSteps()
	for range decks {
		y.random.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
		for _, s := range deck {
			y.Advance(364 * day / time.Duration(decks*len(deck)))
			clear(y.tokens)
			for _, who := range colleagues {
				y.token(who) // a change must apply to existing logins
			}
			y.who = pick(y.year, colleagues)
			y.Logf("step %q with %s", s.name, y.who)
			s.take(y)
			y.compare()
		}
	}
}

// attempt checks the result of a request, and reports whether it has succeeded. The model then
// records the effect even of a forbidden request, so that one fault does not hide the next.
func (y *grantsYear) attempt(request string, want verdict, err error) bool {
	y.Helper()
	y.Logf("  %s: %v", request, err)
	y.expect(err != nil || want != mustFail, request+" has succeeded in the step with %s", y.who)
	y.expect(err == nil || want != mustSucceed, request+" was rejected: %v", err)
	y.expect(!errors.Is(err, client.ErrInternal), request+" has failed in the server: %v", err)
	return err == nil
}

func (y *grantsYear) call(who, verb, path string, input any) error {
	_, err := y.sdk(who).Call(y.Context(), verb, path, input)
	return err
}

// runRotations lets due and requested rotations finish.
func (y *grantsYear) runRotations() {
	defer y.RunJobs("rotation-policies", "rotation-steps")()
	<-time.After(time.Minute)
}
