package policy

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// randomRoles makes small ACLs of roles and ordinary policies whose rules overlap.
type randomRoles struct {
	*testing.T
	*rand.Rand
}

var (
	roleNow   = time.Unix(1e9, 0)
	rolePaths = []string{"s/web/shop/prod/config", "s/web/shop/prod/key", "s/web/shop/prod", "s/web/cart/prod/config", "s/web/shop/dev/config", "s/pay/api/prod/key"}
)

func (r randomRoles) policy(isRole bool) *Policy {
	pick := func(all ...string) string { return all[r.IntN(len(all))] }
	path := pick("s/web/+/prod/*", "s/web/shop/prod/*", "s/web/+/+/config", "s/web/+/prod")
	capability := pick("read", "update", "list")
	if !isRole {
		path = pick(path, "s/*", "s/web/*", "s/+/+/prod/*", "s/+/shop/*", "s/web/shop/prod/key")
		capability = pick(capability, "deny")
	}
	expiry := pick("", "", "", `expiration = "2001-09-09T02:00:00Z"`)
	p, err := Parse(fmt.Sprint("p", r.Uint32()), fmt.Appendf(nil, "path %q {\ncapabilities = [%q]\n%s\n}", path, capability, expiry))
	if err != nil {
		r.Fatal(err)
	}
	if isRole {
		p.MarkRole()
	}
	return p
}

func (r randomRoles) policies() []*Policy {
	return []*Policy{r.policy(true), r.policy(true), r.policy(false), r.policy(false)}
}

func eachRoleQuestion(visit func(*Question)) {
	for _, path := range rolePaths {
		for _, c := range []Capability{Read, Update, List} {
			for _, at := range []time.Time{roleNow, roleNow.Add(time.Hour)} {
				visit(&Question{Path: path, Capability: c, Now: at})
			}
		}
	}
}

func TestRolesDoNotApplyWhereADenyMatches(t *testing.T) {
	r, overridden := randomRoles{t, rand.New(rand.NewPCG(1, 2))}, 0
	for range 2000 {
		all := r.policies()
		got, ordinary, unmarked := New(all, nil), New(all[2:], nil), New(all, nil)
		unmarked.ordinary = nil
		eachRoleQuestion(func(q *Question) {
			want := unmarked.Decide(q)
			if slices.ContainsFunc(all, func(p *Policy) bool { return New([]*Policy{p}, nil).Decide(q).Reason == Denied }) {
				if want.Allowed && !ordinary.Decide(q).Allowed {
					overridden++
				}
				want = ordinary.Decide(q)
			}
			if d := got.Decide(q); d != want || d.Allowed && !got.Reaches(q.Path, q.Now) {
				t.Fatalf("%+v: got %+v, want %+v", q, d, want)
			}
		})
	}
	if overridden == 0 {
		t.Error("no deny has overridden a role")
	}
}

// Restrains decides who can pass access on, so it must see each deny that overrides a role.
func TestRestrainsFollowsDeniesOverRoles(t *testing.T) {
	r, unrestrained := randomRoles{t, rand.New(rand.NewPCG(3, 4))}, 0
	for range 5000 {
		all := r.policies()
		a, b := New(all, nil), New(slices.DeleteFunc(slices.Clone(all), func(*Policy) bool { return r.IntN(3) == 0 }), nil)
		for _, pair := range [][2]*ACL{{a, b}, {b, a}} {
			if pair[0].Restrains(pair[1], roleNow) != nil {
				continue
			}
			unrestrained++
			eachRoleQuestion(func(q *Question) {
				if pair[1].Decide(q).Allowed && !pair[0].Decide(q).Allowed {
					t.Fatalf("%+v is unnoticed: %s; but %s", q, pair[0].Explain(q), pair[1].Explain(q))
				}
			})
		}
	}
	if unrestrained == 0 {
		t.Error("no ACL has covered another")
	}
}
