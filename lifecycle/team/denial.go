package team

import (
	"fmt"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// MissingRole tells a member of a team which role would allow a denied request, and who can give
// it. It depends only on the path, so it does not reveal what exists.
func (s *Store) MissingRole(v *state.View, by *access.Caller, q policy.Question) string {
	held := by.AllPolicies()
	words := strings.FieldsFunc(q.Path, func(c rune) bool { return c == '/' || c == '.' })
	r := &request{Store: s, call: &engine.Call{Now: q.Now}, tx: v.Begin(false), by: by}
	for _, name := range access.Sorted(words) {
		if !slices.ContainsFunc(held, func(p string) bool { return strings.HasPrefix(p, "team."+name+".") }) {
			continue
		}
		t, err := r.load(name)
		if err != nil || r.loadTables() != nil {
			return ""
		}
		if q.Path == "sys/teams/"+name+"/add-environment" || q.Path == "sys/teams/"+name+"/remove-environment" {
			if t.administers(held) {
				return "the roles of the team lack this permission until an operator repeats 'conclave team create " + advice.Quote(name) + "'"
			}
			return "this requires the admin role in all environments of " + name
		}
		for _, x := range t.roles(t.Environments...) {
			if x.Limited() || !slices.Contains(words, x.environment) {
				continue
			}
			if p, _ := s.Policies.Parsed(v, []string{x.name}); policy.New(p, nil).Capabilities(q.Path, q.Now)&q.Capability != q.Capability {
				continue
			}
			if slices.ContainsFunc(levels[rank(x.level):], func(l string) bool { return slices.Contains(held, teams.RoleName(name, x.environment, l)) }) {
				return "" // a more specific rule is in the way
			}
			scope := ""
			if slices.ContainsFunc(held, func(p string) bool { return strings.HasPrefix(p, x.name+".") && !t.generated[p].Expired(q.Now) }) {
				scope = " for more services"
			}
			return fmt.Sprintf("this requires the %s role in %s (%s)%s, which %s can give you", x.level, name, x.environment, scope, r.givers(t, x.environment))
		}
	}
	return ""
}

// givers names up to three admins.
func (r *request) givers(t *team, environment string) string {
	if !r.by.May(policy.Read, "sys/teams/"+t.name, r.call.Now) {
		return "an admin of the team"
	}
	admins, _ := r.membersOf(t.roles(environment)[rank(teams.Admin)])
	var names []string
	for _, m := range admins {
		if name := m.name[strings.Index(m.name, ":")+1:]; m.entity == nil {
			names = append(names, "the group "+name)
		} else if !m.entity.Disabled {
			names = append(names, name)
		}
	}
	if names = access.Sorted(names); len(names) == 0 {
		return "an operator"
	}
	return strings.Join(names[:min(len(names), 3)], " or ")
}
