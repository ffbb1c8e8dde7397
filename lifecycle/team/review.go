package team

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// RemoveReviewed removes a person's role as "team remove" does, and reports whether the group is a
// role. The sign-off of the review is the authorization.
func (s *Store) RemoveReviewed(ctx context.Context, call *engine.Call, entityID, groupID string) (bool, error) {
	r, err := s.begin(ctx, call, false)
	if err != nil {
		return false, err
	}
	g := r.groups.Group(groupID)
	if g == nil || !teams.IsRole(r.tx.View, g.Name) {
		return false, nil
	}
	t, err := r.load(strings.Split(g.Name, ".")[1])
	roles := t.roles(t.Environments...)
	i := slices.IndexFunc(roles, func(x role) bool { return x.Group == groupID })
	if err != nil || i < 0 {
		return false, err
	}
	m, err := r.person(entityID)
	if err != nil {
		return false, err
	}
	p := r.newReport(m, t, []string{roles[i].environment})
	call.Warn("To list the secrets and app credentials that %s may still have, a team admin runs '%s'", m.name, advice.Command("team remove %s %s --dry-run", t.name, m.name))
	r.repeatRemovalOf(t, m, roles[i])
	err = cmp.Or(p.removeRole(t, roles[i]), p.revokeEnrollmentTokens(), p.revokeLeases(), p.audit())
	for _, x := range p.Remains {
		call.Warn("Still valid: %s", x.Detail)
	}
	return true, err
}

// repeatRemovalOf records a request that selects a role, and as few others as it can.
func (r *request) repeatRemovalOf(t *team, m *member, x role) {
	above, service := map[string]string{teams.Developer: teams.Viewer, teams.Admin: teams.Developer}[x.level], ""
	if x.Limited() {
		service = cmp.Or(x.Service, allServices)
	}
	r.repeatRemoval(t, m, x.environment, above, service)
}
