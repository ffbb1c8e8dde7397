//go:build accept && linux

// Package teamyear plays a team's year against a model, and compares every report about variables
// with it after each step. To cover a new feature, add a row to steps, and its rule to the model.
package teamyear

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// lead is the team's admin, who reads the reports.
const lead = "lead"

type year struct {
	*cluster
	model
	random *rand.Rand
	// members are the developers now, and everyone includes the leavers.
	members, everyone []string
	// who takes the current step.
	who string
	// order is the unfinished break-glass order, and ordered are the credentials that it covers.
	order   *conclavev1.OrderStatement
	ordered []string
	preview preview
	sharing *sharing
	// seen counts steps and situations.
	seen map[string]int
	// reported keeps a lasting fault from being reported after every step.
	reported map[string]bool
}

// situations must occur, or a comparison would have had nothing to find.
var situations = []string{
	"preview inherits", "preview expired", "set supplies a variable", "set is missing", "set needs approval",
	"failed start", "leaked literal", "leaked reference", "leak carried", "leak restored", "copy", "old change",
	"person among readers", "order waits", "order done", "leaver knew a value",
}

func TestReportsAgreeWithATeamsYear(t *testing.T) {
	t.Parallel()
	seed, seen := testsize.Seed(t), map[string]int{}
	for n := range testsize.Rounds(3, 1) {
		coretest.InVirtualTime(t, func(t *testing.T) {
			newYear(t, rand.New(rand.NewPCG(seed, uint64(n))), seen).play(testsize.Rounds(400, 140))
		})
	}
	required := slices.Clone(situations)
	for _, s := range steps {
		required = append(required, s.name)
	}
	for _, name := range required {
		if seen[name] == 0 {
			t.Errorf("%q never occurred", name)
		}
	}
	t.Log(seen)
}

func newYear(t *testing.T, random *rand.Rand, seen map[string]int) *year {
	y := &year{cluster: newCluster(t), model: model{exposed: map[string]bool{}}, random: random, who: lead, seen: seen, reported: map[string]bool{}}
	y.Write("sys/teams/web", `{"admins": "lead"}`)
	for _, environment := range []string{"dev", "prod"} {
		for _, name := range []string{"db", "mail", "spare"} {
			s := newSecret("web/shared/" + environment + "/" + name)
			if y.shared = append(y.shared, s); name != "spare" {
				y.put(s, fields{"first": y.key(), "second": y.key()})
			}
		}
		for _, service := range []string{"orders", "refunds"} {
			app := newSecret("web/" + service + "/" + environment + "/config")
			y.apps = append(y.apps, app)
			y.as(lead).Write("sys/apps/"+app.app(), byAppRole)
			y.set(app, "PORT", y.number())
			y.set(app, names[0], y.key())
		}
	}
	for range 3 {
		y.join()
	}
	return y
}

// play deals the steps from a shuffled deck, so that a short year has the rare ones too.
func (y *year) play(length int) {
	var deck []step
	for n := 1; n <= length; n++ {
		y.Advance(364 * day / time.Duration(length))
		y.runJob("instances", 90*time.Second)
		clear(y.tokens)
		y.who = pick(y, y.members)
		for taken := false; !taken; deck = deck[1:] {
			if len(deck) == 0 {
				for _, s := range steps {
					deck = append(deck, slices.Repeat([]step{s}, s.weight)...)
				}
				y.random.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
			}
			if taken = deck[0].take(y); taken {
				y.seen[deck[0].name]++
				y.Logf("step %d was %q by %s", n, deck[0].name, y.who)
			}
		}
		y.compare()
	}
	y.who = pick(y, y.members) // the last step can have removed its own member
	// The deck may never deal this step while an order is open.
	if y.placeOrder() {
		y.compare() // which lets the order mark the present values
	}
	y.saw("replace all leaked values", y.replaceAll())
}

func (y *year) now() time.Time { return y.Node.Now() }

func (y *year) saw(situation string, occurred bool) {
	if occurred {
		y.seen[situation]++
	}
}

func (y *year) expect(holds bool, format string, args ...any) {
	if !holds && !y.reported[format] {
		y.Helper()
		y.reported[format] = true
		y.Error("MISMATCH: " + fmt.Sprintf(format, args...))
	}
}

func pick[T any](y *year, all []T) T { return all[y.random.IntN(len(all))] }

func pickIf[T any](y *year, all []T, fits func(T) bool) (one T, found bool) {
	if all = slices.DeleteFunc(slices.Clone(all), func(x T) bool { return !fits(x) }); len(all) == 0 {
		return one, false
	}
	return pick(y, all), true
}
