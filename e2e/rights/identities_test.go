//go:build accept && linux

package rights

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/engine"
)

// writeRole makes or changes a role of approle, or a token role; or deletes it.
type writeRole struct {
	space string
	name  string
	// token says that it is a token role.
	token, delete bool
	terms
}

func (s writeRole) path() string {
	if s.token {
		return "auth/token/roles/" + s.name
	}
	return "auth/approle/role/" + s.name
}

func (s writeRole) String() string {
	if s.delete {
		return "delete " + s.path() + at(s.space)
	}
	return "write " + s.path() + at(s.space) + s.terms.flags()
}

func (s writeRole) expect(w *world) answer {
	in := w.spaces[s.space]
	if in == nil {
		return answer{}
	}
	roles := in.roles
	if s.token {
		roles = in.tokenRoles
	}
	old := roles[s.name]
	if s.delete && old == nil {
		return answer{}
	}
	if _, open := w.enter(who{}, s.space); !open {
		return verdict(false)
	}
	switch {
	case s.delete:
		old.gone = true
		if e := w.known(s.space, "approle", s.name); e != nil && !s.token {
			delete(e.aliases, "approle")
		}
		delete(roles, s.name)
	case old == nil:
		roles[s.name] = &role{terms: s.terms, token: s.token}
	default:
		old.terms = s.terms
	}
	return verdict(true)
}

func (s writeRole) do(p *product) answer {
	if s.delete {
		return p.ask(who{}, s.space, engine.Delete, s.path(), nil)
	}
	in := fields{
		"token_explicit_max_ttl": s.explicit / time.Second, "token_period": s.period / time.Second, "token_num_uses": s.uses,
		"token_bound_cidrs": s.networks, "token_no_default_policy": s.bare,
	}
	if s.token {
		maps.Copy(in, fields{
			"allowed_policies": s.allowed, "disallowed_policies": s.keep, "orphan": s.orphan, "renewable": !s.fixed,
		})
	} else {
		p.method(s.space, "approle")
		maps.Copy(in, fields{
			"role_id": s.name, "bind_secret_id": false, "secret_id_bound_cidrs": "10.0.0.0/8", "token_policies": s.policies, "token_ttl": s.ttl / time.Second,
			"token_max_ttl": s.max / time.Second, "token_type": map[bool]string{true: "batch", false: "service"}[s.batch],
		})
	}
	return p.ask(who{}, s.space, engine.Write, s.path(), in)
}

// login gets a token from an auth method: for a role of approle, or for a person, of whom the
// method people says the groups.
type login struct {
	from   string
	space  string
	name   string // of the token
	role   string
	person string
	groups []string
	terms
}

func (s login) String() string {
	if s.role != "" {
		return fmt.Sprintf("%s = %vlogin auth/approle role_id=%s%s", s.name, who{from: s.from}, s.role, at(s.space))
	}
	return fmt.Sprintf("%s = %vlogin auth/people name=%s%s%s%s", s.name, who{from: s.from}, s.person, flags("groups", s.groups), at(s.space), s.terms.flags())
}

func (s login) expect(w *world) answer {
	in := w.spaces[s.space]
	if in == nil {
		return answer{}
	}
	if _, open := w.enter(who{}, s.space); !open {
		return verdict(false)
	}
	t := &token{terms: s.terms, space: s.space}
	for _, name := range sorted(in.groups) {
		if g := in.groups[name]; g.alias != "" && slices.Contains(s.groups, g.alias) {
			t.said = append(t.said, g.alias)
		}
	}
	method, alias := "people", s.person
	if s.role != "" {
		r := in.roles[s.role]
		if r == nil || r.networks != nil && !within(r.networks, s.from) {
			return verdict(false)
		}
		method, alias, t.terms, t.role = "approle", s.role, r.terms, r
	}
	t.entity = w.known(s.space, method, alias)
	if t.entity != nil && t.entity.disabled {
		return verdict(false)
	}
	if t.entity == nil {
		name := fmt.Sprint("e", len(w.entities)+1)
		t.entity = &entity{space: s.space, name: "entity_" + name, aliases: map[string]string{method: alias}}
		w.entities[name] = t.entity
	}
	if !t.bare {
		t.policies = append(slices.Clone(t.policies), "default")
	}
	w.begin(t)
	w.tokens[s.name] = t
	return answer{outcome: done, detail: (t.ends - w.now).String() + " " + w.nameOf(t.entity)}
}

// known is the entity that an auth method knows by a name.
func (w *world) known(space, method, alias string) *entity {
	for _, e := range w.entities {
		if name, ok := e.aliases[method]; ok && name == alias && e.space == space && !e.gone {
			return e
		}
	}
	return nil
}

func (w *world) nameOf(e *entity) string {
	for name, other := range w.entities {
		if other == e {
			return name
		}
	}
	return ""
}

func (s login) do(p *product) answer {
	if s.role != "" {
		p.method(s.space, "approle")
		return p.makes(s.name, who{from: s.from}, s.space, engine.Write, "auth/approle/login", fields{"role_id": s.role})
	}
	p.method(s.space, "people")
	return p.makes(s.name, who{from: s.from}, s.space, engine.Write, "auth/people/login", fields{
		"name": s.person, "member_group_ids": s.groups, "policies": s.policies,
	})
}

// writeEntity changes an entity, or deletes it.
type writeEntity struct {
	by       who
	entity   string
	name     string // stays when it is empty
	team     string
	policies []string
	disabled bool
	delete   bool
}

func (s writeEntity) String() string {
	if s.delete {
		return s.by.String() + "delete identity/entity/id/" + s.entity
	}
	return s.by.String() + "write identity/entity/id/" + s.entity + flags("name", s.name, "metadata", "team="+s.team, "policies", s.policies, "disabled", s.disabled)
}

func (s writeEntity) expect(w *world) answer {
	e := w.entities[s.entity]
	if e == nil || e.gone || !w.there(s.by) {
		return answer{}
	}
	for _, other := range w.entities {
		if other != e && !other.gone && other.space == e.space && other.name == s.name {
			return answer{}
		}
	}
	a := ask{path: "identity/entity/id/" + s.entity, can: update, parameters: s.fields().parameters()}
	if s.delete {
		a.can, a.parameters = remove, nil
	}
	c, ok := w.enter(s.by, e.space)
	if !ok || !w.may(c, e.space, a) {
		return verdict(false)
	}
	if !w.may(c, e.space, ask{path: a.path, can: sudo}) && !w.harmless(c, e, s) {
		return verdict(false)
	}
	if s.delete {
		e.gone = true
		return verdict(true)
	}
	if s.name != "" {
		e.name = s.name
	}
	e.metadata, e.policies, e.disabled = team(s.team), s.policies, s.disabled
	return verdict(true)
}

// team is metadata that policies speak of.
func team(name string) map[string]string {
	if name == "" {
		return map[string]string{}
	}
	return map[string]string{"team": name}
}

// harmless says whether a change of an entity widens nobody's rights, or gives only what the caller
// has.
func (w *world) harmless(c caller, e *entity, s writeEntity) bool {
	if w.broken("anybody gives entities anything") {
		return true
	}
	if e.disabled && !s.disabled {
		return false
	}
	speaksOf := func(what string) bool {
		for _, p := range w.spaces[e.space].policies {
			if slices.ContainsFunc(p.rules, func(r rule) bool { return strings.Contains(r.path, "{{identity."+what) }) {
				return true
			}
		}
		return false
	}
	if s.delete {
		return len(w.policiesOf(new(token), e)) == 0 && !speaksOf("") // those of its groups go with it
	}
	if s.name != "" && s.name != e.name && speaksOf("entity.name") || s.team != e.metadata["team"] && speaksOf("entity.metadata.team") {
		return false
	}
	for _, p := range e.policies {
		if !slices.Contains(s.policies, p) {
			return false
		}
	}
	own := c.names
	if c.token != nil {
		own = w.policiesOf(c.token.without(w.lost(c.token)...), c.token.entity)
	}
	for _, p := range s.policies {
		if slices.Contains(e.policies, p) {
			continue
		}
		speaks := func(r rule) bool { // of something else in the hands of others
			return strings.Contains(r.path, "{{") && r.can&deny == 0 && (r.ends == 0 || w.now < r.ends)
		}
		if c.space != e.space || !slices.Contains(own, p) || slices.ContainsFunc(w.spaces[e.space].policies[p].rules, speaks) {
			return false
		}
		if given := w.expand(e.space, p, nil, nil); !w.within(given, c.rules) || !w.within(given, c.former) {
			return false
		}
	}
	return true
}

func (s writeEntity) do(p *product) answer {
	e := p.entities[s.entity]
	if s.delete {
		return p.ask(s.by, e.space, engine.Delete, "identity/entity/id/"+e.id, nil)
	}
	return p.ask(s.by, e.space, engine.Write, "identity/entity/id/"+e.id, s.fields())
}

func (s writeEntity) fields() fields {
	in := fields{"metadata": team(s.team), "policies": s.policies, "disabled": s.disabled}
	if s.name != "" {
		in["name"] = s.name
	}
	return in
}
