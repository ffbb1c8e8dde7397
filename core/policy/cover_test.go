package policy

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// set draws policies that have much in common: few rules have limits, an end or a template, so that
// many sets allow all that their parts do.
func (d draw) set() (rules [][]refRule, policies []*Policy, texts []string, err error) {
	paths := []string{d.path(), d.path(), d.path()}
	for i := range 1 + d.IntN(3) {
		var of []refRule
		pinned := pick(d, nil, nil, nil, []string{"dev"}, []string{"dev", "test"})
		for range 1 + d.IntN(3) {
			r := d.rule()
			if d.chance(85) {
				r = refRule{path: r.path, caps: r.caps, ends: r.ends}
			}
			if d.chance(50) {
				r.caps = verbs
			}
			if d.chance(50) {
				r.path = pick(d, paths...)
			}
			r.environments = pinned
			of = append(of, r)
		}
		text := write(of, false)
		p, err := Parse(fmt.Sprintf("p%d", i), []byte(text))
		if err != nil {
			return nil, nil, nil, err
		}
		rules, policies, texts = append(rules, of), append(policies, p), append(texts, text)
	}
	return rules, policies, texts, nil
}

// Whoever goes on with some of their policies alone, or gives one away, must not allow more than
// all of them do together, now or later.
func TestCoveredPoliciesGiveNothingNew(t *testing.T) {
	t.Parallel()
	cases, seed := testsize.Rounds(100_000, 3000), testsize.Seed(t)
	if n, err := strconv.ParseUint(os.Getenv("POLICY_SEED"), 10, 64); err == nil {
		seed = n
	}
	d := draw{rand.New(rand.NewPCG(seed, 2)), 0}
	counts := tally{}
	for range cases {
		d.wild = pick(d, 10, 50)
		rules, policies, texts, err := d.set()
		if err != nil {
			t.Fatal(err)
		}
		values := pick(d, subjects[:3]...)
		some := 1 + d.IntN(len(policies))
		had, alone := slices.Concat(rules...), slices.Concat(rules[:some]...)
		acl, now, whose := New(policies, subject(values)), pick(d, 500, 1500), values
		kind, by := "some", (*Rule)(nil)
		switch d.IntN(3) {
		case 0:
			kind, alone, whose = "given", rules[0], nil
			_, by = acl.Covers(policies[0], time.Unix(int64(now), 0))
		case 1:
			kind, whose = "orphan", nil
			by = acl.Restrains(New(policies[:some], nil), time.Unix(int64(now), 0))
		default:
			by = acl.Restrains(New(policies[:some], subject(values)), time.Unix(int64(now), 0))
		}
		wider := false
		for range 60 {
			q := d.question(had, values)
			q.now += now
			got, _ := refDecide(alone, whose, q)
			want, _ := refDecide(had, values, q)
			if !got.allowed || want.allowed && (want.limit == 0 || got.limit != 0 && got.limit <= want.limit) {
				continue
			}
			if wider = true; by == nil {
				t.Fatalf("POLICY_SEED=%d: %s: %+v is allowed to %v by the first %d policies alone, and not with the others:\n%s", seed, kind, q, values, some, strings.Join(texts, "\n"))
			}
		}
		switch {
		case by == nil:
			counts[kind+" allowed"]++
		case wider:
			counts[kind+" refused"]++
		default:
			counts[kind+" refused without need"]++
		}
	}
	t.Logf("seed %d: %v", seed, counts)
	for _, kind := range []string{"some", "orphan", "given"} {
		if allowed, refused := counts[kind+" allowed"], counts[kind+" refused"]; allowed < cases/30 || refused < cases/500 {
			t.Errorf("%s: %d are allowed and %d refused, too few to tell", kind, allowed, refused)
		}
	}
}

func TestCovers(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, given, other string
		want               bool
	}{
		{"alone", `path "s/*" { capabilities = ["read"] }`, ``, true},
		{"beside others", `path "s/a/*" { capabilities = ["read"] }`, `path "s/*" { capabilities = ["list"] } path "t/*" { capabilities = ["deny"] }`, true},
		{"forbidden in part", `path "s/*" { capabilities = ["read"] }`, `path "s/prod/*" { capabilities = ["deny"] }`, false},
		{"less in part", `path "s/*" { capabilities = ["read", "update"] }`, `path "s/prod/*" { capabilities = ["read"] }`, false},
		{"more in part", `path "s/*" { capabilities = ["read"] }`, `path "s/prod/*" { capabilities = ["read", "update"] }`, true},
		{"limited", `path "s/a" { capabilities = ["update"] }`, `path "s/a" { capabilities = ["update"] required_parameters = ["x"] }`, false},
		{"pinned", `environment = "dev" path "s/*" { capabilities = ["read"] } path "s/a/*" { capabilities = ["read"] }`, ``, true},
		{"pinned in part", `path "s/*" { capabilities = ["read"] }`, `environment = "dev" path "s/prod/*" { capabilities = ["read"] }`, false},
		{"for each their own", `path "s/{{identity.entity.id}}" { capabilities = ["read"] }`, ``, false},
		{"a denial", `path "s/*" { capabilities = ["deny"] }`, ``, true},
	} {
		given, other := parse(t, "given", tt.given), parse(t, "other", tt.other)
		if got, by := New([]*Policy{given, other}, nil).Covers(given, time.Time{}); got != tt.want {
			t.Errorf("%s: %t, %v", tt.name, got, by)
		}
		if got, _ := New([]*Policy{other}, nil).Covers(given, time.Time{}); got && tt.name != "a denial" {
			t.Errorf("%s: a policy is covered that is not there", tt.name)
		}
	}
}

// Which rule is more specific counts for rules with templates, too. One whose template cannot stand
// for a value denies, but was not written to deny.
func TestRestrains(t *testing.T) {
	t.Parallel()
	const ends = `expiration = "2030-01-01T00:00:00Z"`
	subject := &Subject{Entity: Named{ID: "a/b"}}
	for _, tt := range []struct{ name, left, kept, by string }{
		{"nothing is missing", ``, `path "s/*" { capabilities = ["read"] }`, ""},
		{"less in part", `path "s/prod/*" { capabilities = ["update"] }`, `path "s/*" { capabilities = ["read", "update"] }`, "s/prod/*"},
		{"less where others decide", `path "s/prod/*" { capabilities = ["update"] }`, `path "s/+/app" { capabilities = ["read"] } path "s/prod/app" { capabilities = ["read"] }`, ""},
		{"a parameter", `path "s/a" { capabilities = ["read", "update"] allowed_parameters = { "x" = [] } }`, `path "s/*" { capabilities = ["update"] }`, "s/a"},
		{
			"other limits", `path "s/a" { capabilities = ["read"] min_wrapping_ttl = "30s" }`,
			`path "s/*" { capabilities = ["read"] min_wrapping_ttl = "30s" } path "s/*" { capabilities = ["read"] min_wrapping_ttl = "1s" }`, "s/a",
		},
		{"less later", `path "s/a" { capabilities = ["read"] ` + ends + ` } path "s/a" { capabilities = ["update"] }`, `path "s/*" { capabilities = ["read"] }`, "s/a"},
		{"less until both end", `path "s/a" { capabilities = ["update"] ` + ends + ` }`, `path "s/*" { capabilities = ["read"] ` + ends + ` }`, "s/a"},
		{"less for a time that is over", `path "s/a" { capabilities = ["update"] expiration = "2010-01-01T00:00:00Z" }`, `path "s/*" { capabilities = ["read"] }`, ""},
		{"a read where lists are others'", `path "s/a" { capabilities = ["deny"] }`, `path "s/*" { capabilities = ["read"] } path "s/a/" { capabilities = ["list"] }`, "s/a"},
		{"sudo", `path "s/a" { capabilities = ["update"] }`, `path "s/*" { capabilities = ["update", "sudo"] }`, "s/a"},
		{"a limit that is less specific than what a template can stand for", `path "*" { capabilities = ["update"] denied_parameters = { "x" = [] } }`, `path "s/{{identity.entity.metadata.team}}" { capabilities = ["update"] }`, ""},
		{"a limit that can be as specific", `path "s/t*" { capabilities = ["update"] denied_parameters = { "x" = [] } }`, `path "s/{{identity.entity.metadata.team}}*" { capabilities = ["update"] }`, "s/t*"},
		{"a value that a template can't stand for now", `path "s/t/{{identity.entity.id}}" { capabilities = ["read"] }`, `path "s/*" { capabilities = ["read"] } path "s/t/*" { capabilities = ["deny"] }`, ""},
		{"what may be denied below a path that is no folder", `path "s/a/{{identity.entity.metadata.team}}" { capabilities = ["deny"] }`, `path "s/a" { capabilities = ["read"] }`, ""},
		{"what may be denied below a folder", `path "s/a/{{identity.entity.metadata.team}}" { capabilities = ["deny"] }`, `path "s/a" { capabilities = ["list"] }`, "s/a/{{identity.entity.metadata.team}}"},
		{"what may be denied some day", `path "s/{{identity.entity.metadata.team}}" { capabilities = ["deny"] }`, `path "s/*" { capabilities = ["read"] }`, "s/{{identity.entity.metadata.team}}"},
	} {
		left, kept := parse(t, "left", tt.left), parse(t, "kept", tt.kept)
		by := New([]*Policy{kept, left}, subject).Restrains(New([]*Policy{kept}, subject), time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC))
		if (by != nil) != (tt.by != "") || by != nil && (by.Path != tt.by || by.Policy != "left") {
			t.Errorf("%s: %+v", tt.name, by)
		}
	}
}

// There may be thousands of rules, and those of other paths must cost nothing.
func TestCoversPassesOverOtherPaths(t *testing.T) {
	var text strings.Builder
	for i := range 200 {
		fmt.Fprintf(&text, "path \"secret/data/team%d/+/x\" { capabilities = [\"read\"] }\n", i)
	}
	p, err := Parse("p", []byte(text.String()))
	if err != nil {
		t.Fatal(err)
	}
	a := New([]*Policy{p}, nil)
	if n := testing.AllocsPerRun(2, func() { a.Covers(p, time.Time{}) }); n > 200*25 {
		t.Errorf("200 rules cost %v allocations", n)
	}
}
