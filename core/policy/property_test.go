package policy

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// draw makes rules and questions of the same few words, so that most questions fall to a rule and
// many to several.
type draw struct {
	*rand.Rand
	wild int // how many of a hundred segments are a +
}

func pick[T any](d draw, of ...T) T { return of[d.IntN(len(of))] }

func (d draw) chance(percent int) bool { return d.IntN(100) < percent }

func (d draw) segment() string { return pick(d, "a", "b", "ab", "abc", "db") }

// subjects are the identities of a case with what their templates stand for. The last three have
// names that could widen a rule.
var subjects = []map[string]string{
	{"identity.entity.name": "a", "identity.entity.metadata.team": "ab"},
	{"identity.entity.name": "b"},
	{"identity.entity.name": "+", "identity.entity.metadata.team": "a"},
	{"identity.entity.name": "a*", "identity.entity.metadata.team": "b"},
	{"identity.entity.name": "a/b", "identity.entity.metadata.team": "a,b"},
}

func subject(values map[string]string) *Subject {
	s := &Subject{Entity: Named{Name: values["identity.entity.name"]}}
	if team := values["identity.entity.metadata.team"]; team != "" {
		s.Entity.Metadata = map[string]string{"team": team}
	}
	return s
}

func (d draw) path() string {
	parts := []string{pick(d, "s", "s", "t")}
	for range 1 + d.IntN(4) {
		switch {
		case d.chance(d.wild):
			parts = append(parts, "+")
		case d.chance(14):
			parts = append(parts, pick(d, "{{identity.entity.name}}", "{{identity.entity.metadata.team}}", "a{{identity.entity.name}}"))
		default:
			parts = append(parts, d.segment())
		}
	}
	path := strings.Join(parts, "/")
	switch {
	case d.chance(25):
		path += "/*"
	case d.chance(15) && !strings.HasSuffix(path, "+"):
		path += "*"
	case d.chance(6):
		path += "/"
	}
	return path
}

var verbs = []string{"create", "read", "update", "patch", "delete", "list", "scan"}

func (d draw) rule() refRule {
	r := refRule{path: d.path()}
	for _, v := range verbs {
		if d.chance(80) {
			r.caps = append(r.caps, v)
		}
	}
	if d.chance(9) {
		r.caps = append(r.caps, "deny")
	}
	if d.chance(20) {
		r.required = pick(d, []string{"ttl"}, []string{"limit"}, []string{"ttl", "x"})
	}
	if d.chance(15) {
		r.allowed = d.parameters()
	}
	if d.chance(15) {
		r.denied = d.parameters()
	}
	if d.chance(10) {
		r.maxWrap = pick(d, 60, 90)
	}
	if d.chance(10) {
		r.minWrap = pick(d, 1, 30)
	}
	if d.chance(35) {
		r.page = pick(d, 10, 100)
	}
	if d.chance(20) {
		r.ends = pick(d, 1000, 2000, 3000)
	}
	return r
}

func (d draw) parameters() map[string][]string {
	m := map[string][]string{}
	for _, name := range []string{"ttl", "x", "*"} {
		if d.chance(50) {
			m[name] = []string{}
			for range d.IntN(3) {
				if name != "*" {
					m[name] = append(m[name], pick(d, "1", "2", "c-*", "*-d", "*"))
				}
			}
		}
	}
	return m
}

func (d draw) question(rules []refRule, values map[string]string) refQuestion {
	q := refQuestion{capability: pick(d, verbs...), now: pick(d, 500, 1500, 2500, 2500), wrap: pick(d, 0, 0, 10, 45, 75, 100), limit: pick(d, 0, 5, 50, 500, 500)}
	var parts []string
	pattern, glob := strings.CutSuffix(pick(d, rules...).path, "*")
	for name, value := range values {
		pattern = strings.ReplaceAll(pattern, "{{"+name+"}}", value)
	}
	for part := range strings.SplitSeq(strings.TrimSuffix(pattern, "/"), "/") {
		if part == "+" || d.chance(3) {
			part = d.segment()
		}
		parts = append(parts, part)
	}
	if glob {
		parts = append(parts, d.segment())
	}
	q.path = strings.Join(parts, "/")
	for range d.IntN(3) {
		q.environments = append(q.environments, pick(d, "dev", "dev", "dev", "test", "prod", ""))
	}
	if d.chance(50) {
		q.parameters = append(q.parameters, refParameter{"ttl", d.values()})
	}
	if d.chance(30) {
		q.parameters = append(q.parameters, refParameter{"x", d.values()})
	}
	return q
}

func (d draw) values() []string {
	value := func() string { return pick(d, "1", "2", "3", "c-d", "c-e", "1,2", "c-e, 3") }
	if d.chance(20) {
		return []string{value(), value()}
	}
	return []string{value()}
}

// pin is the line or lines that pin a policy, or nothing.
func pin(environments []string, asJSON bool) string {
	if environments == nil {
		return ""
	}
	value, _ := json.Marshal(environments)
	if len(environments) == 1 {
		value, _ = json.Marshal(environments[0])
	}
	if asJSON {
		return fmt.Sprintf(`"environment": %s, `, value)
	}
	return fmt.Sprintf("environment = %s\n", value)
}

// write tells the rules as a policy, in HCL or JSON.
func write(rules []refRule, asJSON bool) string {
	var b strings.Builder
	attribute := func(name string, v any) {
		text, _ := json.Marshal(v)
		if asJSON {
			fmt.Fprintf(&b, ",%q: %s", name, text)
		} else {
			fmt.Fprintf(&b, "  %s = %s\n", name, strings.ReplaceAll(string(text), `":`, `" = `))
		}
	}
	if asJSON {
		fmt.Fprintf(&b, `{%s"path": {`, pin(rules[0].environments, true))
	}
	for i, r := range rules {
		switch {
		case !asJSON:
			fmt.Fprintf(&b, "path %q {\n", r.path)
		case i > 0:
			b.WriteString(",")
			fallthrough
		default:
			fmt.Fprintf(&b, `%q: {"comment": "x"`, r.path)
		}
		attribute("capabilities", append([]string{}, r.caps...))
		if r.required != nil {
			attribute("required_parameters", r.required)
		}
		if r.allowed != nil {
			attribute("allowed_parameters", r.allowed)
		}
		if r.denied != nil {
			attribute("denied_parameters", r.denied)
		}
		if r.maxWrap != 0 {
			attribute("max_wrapping_ttl", r.maxWrap)
		}
		if r.minWrap != 0 {
			attribute("min_wrapping_ttl", strconv.Itoa(r.minWrap)+"s")
		}
		if r.page != 0 {
			attribute("pagination_limit", r.page)
		}
		if r.ends != 0 {
			attribute("expiration", time.Unix(int64(r.ends), 0).UTC().Format(time.RFC3339))
		}
		b.WriteString("}\n")
	}
	if asJSON {
		b.WriteString("}}")
	} else {
		b.WriteString(pin(rules[0].environments, false))
	}
	return b.String()
}

// tally counts the cases by what decided them.
type tally map[string]int

// compare asks both evaluators and tells of the first difference.
func compare(seed uint64, cases int) (counts tally, difference string) {
	d := draw{rand.New(rand.NewPCG(seed, 1)), 0}
	counts = tally{}
	for counts["cases"] < cases {
		d.wild = pick(d, 10, 50)
		var all []refRule
		var policies []*Policy
		var texts []string
		for i := range 1 + d.IntN(4) {
			var rules []refRule
			pinned := pick(d, nil, nil, nil, nil, []string{"dev"}, []string{"dev", "test"})
			for range 1 + d.IntN(8) {
				r := d.rule()
				r.environments = pinned
				if len(all) > 0 && d.chance(20) {
					r.path = pick(d, all...).path
				}
				rules = append(rules, r)
			}
			text := write(rules, d.chance(30))
			p, err := Parse(fmt.Sprintf("p%d", i), []byte(text))
			if err != nil {
				return counts, fmt.Sprintf("%v\n%s", err, text)
			}
			all, policies, texts = append(all, rules...), append(policies, p), append(texts, text)
		}
		values := pick(d, subjects...)
		acl := New(policies, subject(values))
		for range 100 {
			q := d.question(all, values)
			want, path := refDecide(all, values, q)
			got := acl.Decide(q.product())
			if !want.same(got) {
				return counts, fmt.Sprintf("%+v of %v\nreference %+v\nproduct   %+v\n%s", q, values, want, got, strings.Join(texts, "\n"))
			}
			timeless := q
			timeless.now = 0
			before, _ := refDecide(all, values, timeless)
			counts.add(want, path, before.allowed != want.allowed)
		}
	}
	return counts, ""
}

func (t tally) add(v refVerdict, p refPath, expiry bool) {
	count := func(kind string, is bool) {
		if is {
			t[kind]++
		}
	}
	t["cases"]++
	fits := v.why != "no rule"
	count("allowed", v.allowed)
	count("no rule", !fits)
	count("template", p.templated)
	count("unsafe template", p.unsafe)
	count("expiry", expiry)
	count("exact", fits && !p.glob && p.wildcards() == 0)
	count("glob", fits && p.glob)
	count("+", fits && p.wildcards() > 0)
	count(v.why, fits && !v.allowed)
}

func (q refQuestion) product() *Question {
	return &Question{
		Path: q.path, Capability: ParseCapability(q.capability), Now: time.Unix(int64(q.now), 0), Environments: q.environments,
		WrapTTL: time.Duration(q.wrap) * time.Second, Limit: q.limit,
		Parameters: func() []engine.Parameter {
			var ps []engine.Parameter
			for _, p := range q.parameters {
				ps = append(ps, engine.Parameter{Names: []string{p.name}, Values: p.values})
			}
			return ps
		},
	}
}

// said tells the reasons in the words of the reference.
var said = map[Reason]string{
	NoRule: "no rule", Denied: "deny", UnsafeTemplate: "deny", NotGranted: "capability", OtherEnvironment: "environment", WrappingTTL: "wrapping", PageLimit: "page",
	ParameterMissing: "parameter", ParameterDenied: "parameter", ParameterNotAllowed: "parameter",
}

func (v refVerdict) same(d Decision) bool {
	why := said[d.Reason]
	if d.Parameter == "limit" && d.Limit != 0 {
		why = "page"
	}
	return v.allowed == d.Allowed && v.why == why && (!v.allowed || v.limit == d.Limit) && (v.rules == nil && d.Rule == "" || slices.Contains(v.rules, d.Rule))
}

func TestAgainstReference(t *testing.T) {
	t.Parallel()
	cases, seed := testsize.Rounds(1_200_000, 20_000), testsize.Seed(t)
	if n, err := strconv.ParseUint(os.Getenv("POLICY_SEED"), 10, 64); err == nil {
		seed = n
	}
	counts, difference := compare(seed, cases)
	if difference != "" {
		t.Fatalf("POLICY_SEED=%d: %s", seed, difference)
	}
	t.Logf("seed %d: %v", seed, counts)
	if share := 100 * counts["allowed"] / counts["cases"]; share < 30 || share > 70 {
		t.Errorf("%d%% are allowed, which tests one side alone", share)
	}
	for _, kind := range []string{"exact", "+", "glob", "deny", "parameter", "wrapping", "template", "unsafe template", "expiry", "page", "environment", "no rule"} {
		if counts[kind] < counts["cases"]/100 {
			t.Errorf("only %d of %d cases are decided by: %s", counts[kind], counts["cases"], kind)
		}
	}
}
