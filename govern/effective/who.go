package effective

import (
	"fmt"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/internal/span"
)

// Who lists the access to the secret or API path.
func (g *Graph) Who(path string) (*conclavev1.AccessWho, error) {
	in := g.spaceOf(path)
	s, err := g.find(in, path[len(in.Prefix):])
	if err != nil {
		return nil, err
	}
	ways, err := s.ways()
	if err != nil {
		return nil, err
	}
	workers, err := g.byWorkers(s)
	if err != nil {
		return nil, err
	}
	hits := withIndirect(s, ways, slices.Concat(g.direct(s, ways), g.byShares(s, ways), g.byClaims(s, ways), workers))
	for i := range hits {
		hits[i].condition = joined(hits[i].condition, g.obstacle(s, ways, &hits[i]))
	}
	out := &conclavev1.AccessWho{Path: s.Path, Owner: s.Owner, Environment: s.Environment, Grants: describe(hits), NotCovered: g.NotCovered}
	if s.mount == nil {
		return out, nil
	}
	if strings.Contains(s.Path, "/"+reference.Previews+"/") {
		out.NotCovered = append(slices.Clip(out.NotCovered), "An app identity with --previews can also change previews; see 'conclave app identity list --help'.")
	}
	out.Exists = in.Index(s.record()) != nil
	outside, err := copies.Of(in.View, s.record())
	for _, c := range outside {
		out.Copies = append(out.Copies, fmt.Sprintf("%s %s %s (%s)", c.Store, c.Location, c.Name, c.State))
	}
	return out, err
}

// spaceOf returns the innermost namespace that a path begins with.
func (g *Graph) spaceOf(path string) (found *Space) {
	for _, in := range g.Spaces {
		if strings.HasPrefix(path, in.Prefix) {
			found = in
		}
	}
	return found
}

// obstacle says what stops a request that the policies allow.
func (g *Graph) obstacle(s *Secret, ways []way, h *hit) string {
	w := ways[slices.IndexFunc(ways, func(w way) bool { return w.access&h.access != 0 })]
	call := cutoff.Call{View: s.in.View, Now: g.Now, Caller: h.who.Caller, Verb: access.VerbOf(w.capability), Target: g.request(s, w).Target}
	if _, denied := g.store.Guard.Decide(call); denied != nil {
		return order.Blocked
	}
	return ""
}

func joined(conditions ...string) string {
	return strings.Join(slices.DeleteFunc(conditions, func(c string) bool { return c == "" }), "; ")
}

// describe merges the hits that differ only in the kind of access. The result is sorted by
// identity.
func describe(hits []hit) (all []*conclavev1.AccessGrant) {
	type row struct{ namespace, identity, login, policy, rule, through, condition string }
	rows, granted := map[row]*conclavev1.AccessGrant{}, map[row]kinds{}
	for _, h := range hits {
		for s, rule := range h.origins {
			p := h.who
			r := row{p.Namespace, p.Identity, p.Login, s.policy, "", s.through, joined(p.condition, h.condition)}
			if rule != nil {
				r.rule = rule.Path
			}
			if rule != nil && !rule.Expires.IsZero() {
				r.condition = joined(r.condition, "until "+span.Date(rule.Expires))
			}
			if rows[r] == nil {
				rows[r] = &conclavev1.AccessGrant{
					Identity: p.Identity, Namespace: p.Namespace, Name: p.Name, Login: p.Login,
					Policy: r.policy, Rule: r.rule, Through: r.through, Condition: r.condition, Indirect: h.indirect != "",
				}
				all = append(all, rows[r])
			}
			granted[r] |= h.access
			rows[r].Access = granted[r].names()
		}
	}
	slices.SortStableFunc(all, func(a, b *conclavev1.AccessGrant) int {
		if a.Namespace == b.Namespace { // a key takes an allocation
			return strings.Compare(a.Identity, b.Identity)
		}
		return strings.Compare(identityKey(a), identityKey(b))
	})
	return all
}

func identityKey(g *conclavev1.AccessGrant) string { return qualified(g.Namespace, g.Identity) }

func qualified(namespace, name string) string { return strings.TrimPrefix(namespace+"/"+name, "/") }
