package effective

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// reach is what an entity, or an identity without one, reaches with all its logins.
type reach struct {
	principals map[*Principal]bool
	first      *Principal
	// examples are by environment.
	examples map[string]string
}

// holder is the same for the principals of one reach.
func (p *Principal) holder() string { return cmp.Or(p.entityID(), qualified(p.Namespace, p.Identity)) }

// Identities counts the entities, and the identities without one.
func (g *Graph) Identities() int {
	all := map[string]bool{}
	for _, p := range g.Principals {
		all[p.holder()] = true
	}
	return len(all)
}

// Crossings returns the identities that reach secrets of several environments, or of another than
// their own.
func (g *Graph) Crossings() ([]*conclavev1.AccessCrossing, error) {
	reaches, err := g.reaches()
	if err != nil {
		return nil, err
	}
	administers, exceptions := map[*Principal]bool{}, map[*Space]exceptionTable{}
	for _, in := range g.Spaces {
		for _, e := range in.administrators {
			administers[e.by] = true
		}
		if exceptions[in], err = approvedExceptions(in.View, g.Now); err != nil {
			return nil, err
		}
	}
	var all []*conclavev1.AccessCrossing
	for _, r := range reaches {
		if len(r.examples) < 2 {
			continue
		}
		c := &conclavev1.AccessCrossing{Identity: r.first.Identity, Namespace: r.first.Namespace, Environments: slices.Sorted(maps.Keys(r.examples))}
		for _, environment := range c.Environments {
			c.Examples = append(c.Examples, r.examples[environment])
		}
		for p := range r.principals {
			c.Administrator = c.Administrator || administers[p] || p.Caller.IsRoot()
			if p.Identity != r.first.Identity {
				c.Identity = p.names()[1]
			}
		}
		c.Exception = exceptions[r.first.home].covering(r, c.Environments)
		all = append(all, c)
	}
	slices.SortFunc(all, func(a, b *conclavev1.AccessCrossing) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Identity, b.Identity))
	})
	return all, nil
}

func (g *Graph) reaches() (map[string]*reach, error) {
	all, of := map[string]*reach{}, map[*Principal]*reach{}
	join := func(p *Principal) {
		key := p.holder()
		if all[key] == nil {
			all[key] = &reach{map[*Principal]bool{}, p, map[string]string{}}
		}
		of[p], all[key].principals[p] = all[key], true
		if p.environment != "" {
			all[key].examples[strings.ToLower(p.environment)] = "the identity's own label"
		}
	}
	samples, err := g.samples(false)
	if err != nil {
		return nil, err
	}
	return all, g.eachClass(samples, func(s *Secret) bool { return s.Environment != "" }, func(secrets []*Secret, hits []hit) error {
		s := secrets[0]
		environment := strings.ToLower(s.Environment)
		for _, h := range hits {
			if s.common && h.access == use {
				continue
			}
			if of[h.who] == nil {
				join(h.who)
			}
			if examples := of[h.who].examples; examples[environment] == "" {
				examples[environment] = joined(s.Path, h.indirect)
			}
		}
		return nil
	})
}
