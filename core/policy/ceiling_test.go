package policy

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func TestWithinAllowsOnlyWhatBothAllow(t *testing.T) {
	r := randomRoles{t, rand.New(rand.NewPCG(1, 2))}
	gains := 0
	for range 300 {
		all := []*Policy{r.policy(false), r.policy(false), r.policy(true), r.policy(false)}
		kept, former := New(all[:1+r.IntN(3)], nil), New(all, nil)
		both := kept.Within(former)
		for _, path := range rolePaths {
			for _, c := range []Capability{Read, Update, List} {
				q := &Question{Path: path, Capability: c, Now: roleNow}
				now, before := kept.Decide(q), former.Decide(q)
				if now.Allowed && !before.Allowed {
					gains++
				}
				want, got := now.Allowed && before.Allowed, both.Decide(q)
				if got.Allowed != want || (both.Capabilities(path, roleNow)&c != 0) != want {
					t.Fatalf("%s %s: got %+v, want %t: %s", c, path, got, want, both.Explain(q))
				}
				if before.Reason == Denied && got.Reason != Denied {
					t.Fatalf("%s %s: a lost deny became %s, which a share can supplement", c, path, got.Reason)
				}
			}
		}
	}
	if gains == 0 {
		t.Error("no lost policy restricted anything")
	}
}

func TestLostRulesStillRestrict(t *testing.T) {
	parse := func(name, text string) *Policy {
		p, err := Parse(name, []byte(text))
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	broad := parse("broad", `path "s/*" { capabilities = ["read", "update", "list"] }`)
	lost := parse("lost", `
path "s/deny"    { capabilities = ["deny"] }
path "s/hidden"  { capabilities = ["read", "delete"] }
path "s/limit"   { capabilities = ["update"] denied_parameters = { "ttl" = [] } }
path "s/page"    { capabilities = ["list"] pagination_limit = 5 }
path "t/control" { capabilities = ["read"] control_group { factor "f" { identity { group_names = ["g"] approvals = 1 } } } }
path "s/control" { capabilities = ["read"] control_group { factor "f" { identity { group_names = ["g"] approvals = 1 } } } }`)
	kept := New([]*Policy{broad}, nil)
	both := kept.Within(New([]*Policy{broad, lost}, nil))
	for _, tt := range []struct {
		q    Question
		want Reason
	}{
		{Question{Path: "s/other", Capability: Update}, Granted},
		{Question{Path: "s/deny", Capability: Read}, Denied},
		{Question{Path: "s/hidden", Capability: Read}, Granted},
		{Question{Path: "s/hidden", Capability: Update}, NotGranted},
		{Question{Path: "s/hidden", Capability: Delete}, NotGranted},
		{Question{Path: "s/limit", Capability: Update, Parameters: Setting("1", "ttl")}, ParameterDenied},
		{Question{Path: "s/control", Capability: Read}, ApprovalRequired},
		{Question{Path: "t/control", Capability: Read}, Denied},
	} {
		if got := both.Decide(&tt.q).Reason; got != tt.want {
			t.Errorf("%s %s: got %s, want %s", tt.q.Capability, tt.q.Path, got, tt.want)
		}
	}
	if d := both.Decide(&Question{Path: "s/page", Capability: List, Limit: 3}); d.Limit != 5 {
		t.Errorf("the page limit is lost: %+v", d)
	}
	if len(both.Controls(&Question{Path: "s/control", Capability: Read})) != 1 {
		t.Error("the control group is lost")
	}
	if q := both.Deciding(Question{Path: "s/other", Capability: Read}, Question{Path: "s/deny", Capability: Read}, false); both.Decide(&q).Allowed {
		t.Error("another name of the endpoint evades the lost deny")
	}
	if covers, _ := both.Covers(broad, roleNow); covers || both.Restrains(kept, roleNow) == nil {
		t.Error("the holder could give away more than it has")
	}
	var shown []string
	for path, g := range both.All(roleNow) {
		shown = append(shown, path+" "+g.Capabilities.String())
	}
	if !slices.Contains(shown, "s/deny deny") || !slices.Contains(shown, "s/hidden read") {
		t.Errorf("the paths are shown as %q", shown)
	}
}
