package effective

import (
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/idtoken"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// names returns the identities that a principal counts as.
func (p *Principal) names() []string {
	all := []string{p.Identity}
	if p.entityID() != "" {
		all = append(all, entityKind+p.Caller.Entity.Subject.Entity.Name)
	}
	return all
}

// resolve returns the full name of an identity in a namespace, and its principals.
func (g *Graph) resolve(in *Space, asked string) (string, []*Principal, error) {
	found := map[string][]*Principal{}
	for _, p := range g.Principals {
		for _, name := range slices.Compact(p.names()) {
			byID := strings.HasPrefix(name, entityKind) && strings.TrimPrefix(asked, entityKind) == p.entityID()
			if p.home == in && (name == asked || byID || strings.HasSuffix(name, ":"+asked) || strings.HasSuffix(name, "/"+asked)) {
				found[name] = append(found[name], p)
			}
		}
	}
	names := slices.Sorted(maps.Keys(found))
	for _, name := range slices.Backward(names) { // an entity includes its user of the same name
		outside := func(p *Principal) bool { return !slices.Contains(p.names(), name) }
		if name == asked || !slices.ContainsFunc(names, func(other string) bool { return slices.ContainsFunc(found[other], outside) }) {
			return name, found[name], nil
		}
	}
	if len(names) > 0 {
		return "", nil, fault.New(fault.Invalid, "the name is ambiguous; specify one of: %s", strings.Join(names[:min(len(names), 10)], ", "))
	}
	return "", nil, fault.New(fault.NotFound, "no enabled identity has this name; specify entity:NAME, certificate:NAME, "+
		"token:ACCESSOR, group:NAME for an external group, or a path such as auth/approle/role/NAME")
}

// what lists the access of an identity in the graph's own namespace.
func (g *Graph) what(in *conclavev1.AccessWhatRequest) (*conclavev1.AccessWhat, error) {
	name, principals, err := g.resolve(g.Spaces[0], in.Identity)
	if err != nil {
		return nil, err
	}
	out := &conclavev1.AccessWhat{Identity: name, NotCovered: g.NotCovered}
	own := map[*Principal]bool{}
	for _, p := range principals {
		own[p], out.Policies = true, append(out.Policies, p.Caller.AllPolicies()...)
	}
	if slices.ContainsFunc(principals, (*Principal).dependsOnClaims) {
		out.NotCovered = append(out.NotCovered, "Some templates depend on the values of each login; 'conclave access who' shows them for one secret.")
	}
	out.Policies, out.Escalations = access.Sorted(out.Policies), g.escalationsOf(own)
	out.Grants, out.NextAfter, err = g.pageOf(own, in.After, in.Limit)
	if err != nil || in.After != "" {
		return out, err
	}
	out.Grants = append(g.tokenRolesOf(own), out.Grants...)
	return out, nil
}

// tokenRolesOf returns the roles whose identity some principals can assume elsewhere.
func (g *Graph) tokenRolesOf(own map[*Principal]bool) (all []*conclavev1.AccessGrant) {
	in := g.Spaces[0]
	for record := range in.Scan(idtoken.RolesPrefix, "") {
		s := &Secret{Path: in.Prefix + idtoken.IssuePath + record[len(idtoken.RolesPrefix):], in: in}
		hits := g.direct(s, []way{{use, policy.Update, s.Local(), ""}})
		for _, row := range describe(slices.DeleteFunc(hits, func(h hit) bool { return !own[h.who] })) {
			row.Path = s.Path
			_, row.Environment = teams.Of(in.View, record)
			all = append(all, row)
		}
	}
	return all
}

// pageOf returns the grants of some principals for up to limit secrets.
func (g *Graph) pageOf(own map[*Principal]bool, after string, limit uint32) (page []*conclavev1.AccessGrant, next *string, err error) {
	root, _ := g.Spaces[0].In("")
	orders, err := cutoff.Load(root.Begin(false))
	if err != nil {
		return nil, nil, err
	}
	classes, secrets := map[string][]*conclavev1.AccessGrant{}, uint32(0)
	for s, err := range g.secretsAfter(after) {
		if err != nil {
			return nil, nil, err
		}
		ways, err := s.ways()
		if err != nil {
			return nil, nil, err
		}
		key := string(s.appendClass(nil, ways))
		ownHits := func() []hit { return slices.DeleteFunc(g.hits(s, ways), func(h hit) bool { return !own[h.who] }) }
		rows, known := classes[key]
		if !known {
			rows = describe(ownHits())
			classes[key] = rows
		}
		if len(rows) == 0 {
			continue
		}
		if isFull(secrets, len(page), limit) {
			return page, new(page[len(page)-1].Path), nil
		}
		if orders.Denies() { // an order can select one secret of a class
			hits := ownHits()
			for i := range hits {
				hits[i].condition = joined(hits[i].condition, g.obstacle(s, ways, &hits[i]))
			}
			rows = describe(hits)
		}
		secrets++
		for _, row := range rows {
			row = proto.CloneOf(row)
			row.Path, row.Environment = s.Path, s.Environment
			page = append(page, row)
		}
	}
	return page, nil, nil
}

func (p *Principal) dependsOnClaims() bool {
	return p.claims != "" && p.Caller.ACL.AwaitsLogin(p.claims)
}

func (g *Graph) escalationsOf(own map[*Principal]bool) (all []string) {
	collect := func(escalations []escalation) {
		for _, e := range escalations {
			if own[e.by] {
				all = append(all, e.how)
			}
		}
	}
	for _, in := range g.Spaces {
		collect(in.administrators)
	}
	for _, p := range g.Principals {
		collect(p.obtainers)
	}
	return access.Sorted(all)
}
