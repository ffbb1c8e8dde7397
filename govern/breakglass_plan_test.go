package govern_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// plainCaller is a certificate, or a token that another caller has created.
type plainCaller struct {
	*scenario.Stage
	name, id string
	policy   int
	parent   *plainCaller
	expired  bool
}

func (c *plainCaller) isOrDescendsFrom(selected func(*plainCaller) bool) bool {
	return c != nil && (selected(c) || c.parent.isOrDescendsFrom(selected))
}

// plainCompany knows what each caller may read, without any index.
type plainCompany struct {
	*scenario.Incident
	*rand.Rand
	callers []*plainCaller
	secrets []string
	// rules has the patterns of each policy, as paths of secrets.
	rules [][]string
}

func (c *plainCompany) path() string {
	parts := []string{[]string{"secret", "old"}[c.IntN(2)]}
	for range 1 + c.IntN(3) {
		parts = append(parts, []string{"a", "ab", "data", "config"}[c.IntN(4)])
	}
	return strings.Join(parts, "/")
}

func apiPathOf(secret string) string { return strings.Replace(secret, "secret/", "secret/data/", 1) }

func patternHas(pattern, secret string) bool {
	prefix, isGlob := strings.CutSuffix(pattern, "*")
	wanted, segments := strings.Split(prefix, "/"), strings.Split(secret, "/")
	if len(segments) < len(wanted) || !isGlob && len(segments) > len(wanted) {
		return false
	}
	for i, w := range wanted {
		isPrefix := isGlob && i == len(wanted)-1 && strings.HasPrefix(segments[i], w)
		if w != "+" && w != segments[i] && !isPrefix {
			return false
		}
	}
	return true
}

func (c *plainCompany) addPolicy() {
	rules, text := []string(nil), `path "auth/token/create" { capabilities = ["update"] }`
	for range c.IntN(3) {
		parts := strings.Split(c.path(), "/")
		if i := c.IntN(len(parts) + 2); i > 0 && i < len(parts)-1 {
			parts[i] = "+"
		}
		pattern := strings.Join(parts, "/") + []string{"", "*", "/*"}[c.IntN(3)]
		rules, text = append(rules, pattern), text+fmt.Sprintf("\npath %q { capabilities = [\"read\"] }", apiPathOf(pattern))
	}
	c.Policy(fmt.Sprint("p", len(c.rules)), text)
	c.rules = append(c.rules, rules)
}

func (c *plainCompany) addCertificate(expires bool) {
	key, err := ca.NewKey()
	if err != nil {
		c.Fatal(err)
	}
	caller := &plainCaller{Stage: c.By(""), name: fmt.Sprint("team", c.IntN(3), "-", len(c.callers)), policy: c.IntN(len(c.rules)), expired: expires}
	in := &conclavev1.IssueCertificateRequest{Name: caller.name, Role: conclavev1.Role_ROLE_CLIENT, Policies: []string{fmt.Sprint("p", caller.policy)}, TtlSeconds: 86400}
	if in.CertificateRequest, err = ca.Request(key); err != nil {
		c.Fatal(err)
	}
	if expires {
		in.TtlSeconds = 600
	}
	out := c.Must(engine.Write, "sys/certificates", in).(*conclavev1.IssueCertificateResponse)
	caller.Operator, caller.id = scenario.Certificate(c.Stage, out.Certificate), out.Serial
	c.callers = append(c.callers, caller)
}

func newPlainCompany(t *testing.T, random *rand.Rand) *plainCompany {
	c := &plainCompany{Incident: scenario.NewIncident(t), Rand: random}
	c.Op(engine.Write, "sys/mounts/old", `{"type": "kv", "options": {"version": "1"}}`)
	for i := range 40 {
		path, body := c.path(), fmt.Sprintf(`{"password": "value-%d"}`, i)
		if strings.HasPrefix(path, "secret/") {
			body = `{"data": ` + body + `}`
		}
		c.Op(engine.Write, apiPathOf(path), body)
		c.secrets = append(c.secrets, path)
	}
	c.secrets = slices.Compact(slices.Sorted(slices.Values(c.secrets)))
	for range 6 {
		c.addPolicy()
	}
	for range 12 {
		c.addCertificate(c.IntN(4) == 0)
	}
	for range 20 {
		if parent := c.callers[c.IntN(len(c.callers))]; !parent.expired {
			made := parent.Token(new(conclavev1.CreateTokenRequest))
			c.callers = append(c.callers, &plainCaller{Stage: c.By(made.Token), id: made.Accessor, policy: parent.policy, parent: parent})
		}
	}
	c.Advance(time.Hour)
	return c
}

// selector returns one for callers, and the IDs of the targets that a plain search finds.
func (c *plainCompany) selector() (term string, want []string) {
	prefix, one := fmt.Sprint("team", c.IntN(3), "-"), c.callers[len(c.callers)-1-c.IntN(len(c.callers)-12)]
	term, selected := "certificate="+prefix+"*", func(x *plainCaller) bool { return strings.HasPrefix(x.name, prefix) }
	if c.IntN(2) == 0 {
		term, selected = "token="+one.id, func(x *plainCaller) bool { return x == one }
	}
	for _, caller := range c.callers {
		if caller.expired || !caller.isOrDescendsFrom(selected) {
			continue
		}
		want = append(want, caller.id)
		for _, secret := range c.secrets {
			if slices.ContainsFunc(c.rules[caller.policy], func(pattern string) bool { return patternHas(pattern, secret) }) {
				want = append(want, secret)
			}
		}
	}
	return term, slices.Compact(slices.Sorted(slices.Values(want)))
}

func (c *plainCompany) plan(term string, actions []string, limit uint32) *conclavev1.Plan {
	return c.Alice.Must(engine.Read, "sys/breakglass/plan", &conclavev1.PlanRequest{Selector: []string{term}, Actions: actions, Limit: limit}).(*conclavev1.Plan)
}

// A search takes its shortcuts only for what it no longer lists. A plan that lists everything must
// equal the test's own search, and one that lists little must equal that plan.
func TestPlanEqualsAPlainSearch(t *testing.T) {
	t.Parallel()
	seed, secrets := testsize.Seed(t), 0
	for round := range testsize.Rounds(200, 4) {
		c := newPlainCompany(t, rand.New(rand.NewPCG(seed, uint64(round))))
		for range 12 {
			term, want := c.selector()
			actions := [][]string{{order.Revoke, order.Rotate}, {order.Rotate}, {order.Revoke}}[c.IntN(3)]
			if c.IntN(4) == 0 {
				term, want = "path="+c.secrets[c.IntN(len(c.secrets))], nil
			}
			whole, short := c.plan(term, actions, 1000), c.plan(term, actions, 1)
			var got []string
			for _, target := range whole.Targets {
				got = append(got, target.Id)
				secrets += strings.Count(target.Kind, "secret")
			}
			if slices.Sort(got); want != nil && len(actions) == 2 && !slices.Equal(got, want) {
				t.Fatalf("round %d, %s with the policies %q:\n got %q\nwant %q", round, term, c.rules, got, want)
			}
			for _, x := range whole.Exclusions {
				if int(x.Count) != len(x.Items) {
					t.Fatalf("round %d, %s: %d are left out as %s, and %d listed", round, term, x.Count, x.Reason, len(x.Items))
				}
			}
			for _, plan := range []*conclavev1.Plan{whole, short} {
				plan.Targets = nil
				for _, x := range plan.Exclusions {
					x.Items = nil
				}
			}
			if !proto.Equal(whole, short) {
				t.Fatalf("round %d, %s %s:\nwith all listed %v\nwith one listed %v", round, term, actions, whole, short)
			}
		}
	}
	if secrets == 0 {
		t.Error("no plan had a secret")
	}
}
