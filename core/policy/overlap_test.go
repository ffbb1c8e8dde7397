package policy

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// smallPolicy has the marks of team roles at random, and mostly plain rules on the given paths.
func (d draw) smallPolicy(t *testing.T, name string, paths []string) (*Policy, string) {
	var rules []refRule
	for range 1 + d.IntN(3) {
		r := d.rule()
		if d.chance(70) {
			r = refRule{path: r.path, caps: r.caps}
		}
		if d.chance(60) {
			r.path = pick(d, paths...)
		}
		rules = append(rules, r)
	}
	text := write(rules, false)
	p, err := Parse(name, []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	if d.chance(50) {
		p.MarkRole()
	}
	if d.chance(30) {
		p.MarkAdditive()
	}
	return p, text
}

func TestOmittedPoliciesDoNotInteract(t *testing.T) {
	t.Parallel()
	d, omitted := draw{rand.New(rand.NewPCG(testsize.Seed(t), 0)), 20}, 0
	for range testsize.Rounds(200_000, 5000) {
		paths, s := []string{d.path(), d.path()}, subject(pick(d, subjects...))
		granted, grantedText := d.smallPolicy(t, "granted", paths)
		held, heldText := d.smallPolicy(t, "held", paths)
		alone, both := New([]*Policy{held}, s), New([]*Policy{held, granted}, s)
		for _, p := range both.places {
			meets := slices.ContainsFunc(alone.places, func(q *place) bool { return p.meets(&q.pattern, lists) })
			if meets && !alone.root.mayMeet(&p.pattern) {
				t.Fatalf("%q meets a rule of\n%s", p.path, heldText)
			}
		}
		if granted.Interacting([]*Policy{held}) != nil {
			continue
		}
		omitted++
		covers, _ := both.Covers(granted, roleNow)
		if !covers || both.Restrains(alone, roleNow) != nil || granted.OverriddenLimit([]*Policy{held}, roleNow) != nil {
			t.Fatalf("the plain comparison finds a conflict of\n%s\nwith\n%s", grantedText, heldText)
		}
	}
	if omitted < 500 {
		t.Errorf("only %d policies were omitted", omitted)
	}
}

// Each comparison indexed all rules of an ACL, and a grant compared each policy of the member.
func TestUnrelatedPoliciesCostNoAllocations(t *testing.T) {
	role := func(team int) *Policy {
		p, err := Parse("role", fmt.Appendf(nil, `path "secret/data/team-%d/+/prod/*" { capabilities = ["read"] }
			path "sys/findings" { capabilities = ["read"] }`, 1000+team))
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	cost := func(teams int) float64 {
		var held []*Policy
		for team := range teams {
			held = append(held, role(team))
		}
		acl, granted := New(held, nil), role(0)
		return testing.AllocsPerRun(3, func() {
			if covers, _ := acl.Covers(granted, roleNow); !covers || granted.Interacting(held) != nil {
				t.Error("the comparison is wrong")
			}
		})
	}
	if few, many := cost(10), cost(100); many > 1.2*few {
		t.Errorf("a comparison allocates %v times among 10 teams, and %v times among 100", few, many)
	}
}
