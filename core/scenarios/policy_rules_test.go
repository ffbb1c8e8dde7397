package scenarios_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// Each write of a policy visited all policies, to add up their rules.
func TestRulesOfANamespaceFollowItsPolicies(t *testing.T) {
	t.Parallel()
	s, random := scenario.New(t).Unseal(), rand.New(rand.NewPCG(testsize.Seed(t), 0))
	rulesWithout := func(name string) int {
		v, _ := state.From(s.Node.FSM.State())
		return access.RulesWithin(v, name)
	}
	total, rules := rulesWithout(""), map[string]int{}
	for range 60 {
		name, n, text := fmt.Sprint("p", random.IntN(5)), random.IntN(4), ""
		for i := range n {
			text += fmt.Sprintf("path \"secret/data/%d\" { capabilities = [\"read\"] }\n", i)
		}
		if n > 0 {
			s.Policy(name, text)
		} else if rules[name] > 0 {
			s.Op(engine.Delete, "sys/policies/acl/"+name, "")
		}
		total, rules[name] = total+n-rules[name], n
		if all, others := rulesWithout(""), rulesWithout(name); all != total || others != total-n {
			t.Fatalf("there are %d rules, and %d without %s; want %d and %d", all, others, name, total, total-n)
		}
	}
}
