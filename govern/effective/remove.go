package effective

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

var removals = map[linkKind]string{
	rolePolicy:      "detaches the policy from the role or user, and revokes its tokens",
	tokenRolePolicy: "disallows the policy in the token role, and revokes its tokens",
	entityPolicy:    "detaches the policy from the entity",
	groupPolicy:     "detaches the policy from the group",
	membership:      "removes the entity from the group",
	credential:      "revokes the token or certificate",
	shared:          "revokes the share",
	manual:          "an operator must remove this access before the sign-off",
}

// Managers remove the assignments that teams and apps have generated, with all that depends on
// them. Each function reports false for other assignments.
type Managers struct {
	Member func(ctx context.Context, call *engine.Call, entityID, groupID string) (bool, error)
	Role   func(ctx context.Context, call *engine.Call, path string, policies []string) (bool, error)
}

// Remove buffers the removal of the assignments with some IDs. It skips the manual ones and those
// that are gone, and fails if anyone would gain access. The result is by ID.
func (g *Graph) Remove(ctx context.Context, call *engine.Call, managers Managers, ids map[string]bool) (map[string]Withdrawal, error) {
	links := map[placedLink]bool{}
	for _, p := range g.Principals {
		lost := map[link]bool{}
		for _, s := range p.sources {
			if at := (placedLink{p.home, s.link}); s.kind != manual && ids[at.id()] {
				links[at], lost[s.link] = true, true
			}
		}
		if err := g.checkNarrows(p, lost); err != nil {
			return nil, err
		}
	}
	for _, in := range g.Spaces {
		for _, share := range slices.Concat(slices.Collect(maps.Values(in.shares))...) {
			if at := (placedLink{in, link{kind: shared, holder: share.Record}}); ids[at.id()] {
				links[at] = true
			}
		}
	}
	var members, roles []string
	withdrawals, all := map[string]Withdrawal{}, maps.Clone(links)
	for at := range links {
		tx := state.Whole(call.Tx).In(at.in.View)
		tx.GuardRights()
		inner := &engine.Call{Tx: tx.Below(""), Now: call.Now, Answers: call.Answers, Caller: call.Caller}
		managed, err := managers.remove(ctx, inner, at, links)
		if err == nil && !managed {
			err = cmp.Or(g.journalRemoval(tx, at, access.CallerOf(ctx).Author()), g.unlink(tx, at.link))
		}
		w, failure := withdrawalOf(at, inner)
		if err := cmp.Or(err, failure); err != nil {
			return nil, err
		}
		withdrawals[at.id()] = w
		if managed && at.kind != membership { // the role's other policies have gone with it
			for other := range all {
				if other.sameRole(at) {
					withdrawals[other.id()] = w
				}
			}
		}
		call.Warnings = access.Sorted(append(call.Warnings, inner.Warnings...))
		if member := factOf(inner, "member_name"); member != "" {
			members, roles = append(members, member), append(roles, member+" as "+factOf(inner, "policies_removed"))
		}
	}
	call.AuditList("member_name", access.Sorted(members))
	call.AuditList("team_roles_removed", access.Sorted(roles))
	return withdrawals, nil
}

// AlsoRevoked returns the IDs of the tokens' assignments that end with some removed assignments:
// those of their role or of a parent token. Each maps to the removed identity.
func (g *Graph) AlsoRevoked(removed map[string]bool) map[string]string {
	ended := map[state.Key]string{}
	for _, p := range g.Principals {
		for _, s := range p.sources {
			switch {
			case !removed[placedLink{p.home, s.link}.id()]:
			case s.kind == rolePolicy, s.kind == tokenRolePolicy:
				ended[p.home.Key(s.actor)] = s.identity
			case s.kind == credential:
				ended[p.home.Key(s.holder)] = s.identity
			}
		}
	}
	revoked := map[string]string{}
	for _, p := range g.Principals {
		if p.Caller.Record == "" {
			continue
		}
		for _, cause := range append([]string{p.Caller.Origin}, p.Caller.Parents...) {
			in, record := access.Parent(p.home.View, cause)
			if identity := ended[in.Key(record)]; identity != "" {
				revoked[placedLink{p.home, link{kind: credential, holder: p.Caller.Record}}.id()] = identity
			}
		}
	}
	return revoked
}

func factOf(call *engine.Call, name string) string {
	for _, f := range call.Facts {
		if f.Name == name {
			return f.Value
		}
	}
	return ""
}

// remove takes all policies of a managed role together, and deletes their links from pending.
func (m Managers) remove(ctx context.Context, call *engine.Call, at placedLink, pending map[placedLink]bool) (bool, error) {
	if at.kind == membership {
		return m.Member(ctx, call, at.holder, at.target)
	}
	role := at.holder
	if at.kind == tokenRolePolicy {
		role = tokenRoles + role
	} else if at.kind != rolePolicy {
		return false, nil
	}
	var policies []string
	for l := range pending {
		if l.sameRole(at) {
			policies = append(policies, l.target)
		}
	}
	managed, err := m.Role(ctx, call, role, policies)
	if managed {
		maps.DeleteFunc(pending, func(l placedLink, _ bool) bool { return l.sameRole(at) })
	}
	return managed, err
}

func (l placedLink) sameRole(other placedLink) bool {
	return l.in == other.in && l.kind == other.kind && l.holder == other.holder
}

// checkNarrows rejects the loss of a rule that restricts what the principal's other policies allow.
func (g *Graph) checkNarrows(p *Principal, lost map[link]bool) error {
	if len(lost) == 0 || lost[link{kind: credential, holder: p.Caller.Record}] {
		return nil
	}
	after := new(access.Caller)
	for _, s := range p.sources {
		if !lost[s.link] {
			after.Policies = append(after.Policies, s.policy)
		}
	}
	if p.Caller.Entity != nil {
		after.Entity = &access.Entity{Subject: p.subjectWithout(lost)}
	}
	acl, err := g.store.Policies.ACL(p.home.View, after, p.inline)
	if err != nil {
		return err
	}
	if rule := p.Caller.ACL.Restrains(acl, g.Now); rule != nil {
		return fault.New(fault.Precondition, "the removal would give %s more access, because %q (policy %s, line %d) restricts "+
			"its other policies; remove those grants too, or have an operator make the change", p.Identity, rule.Path, rule.Policy, rule.Line)
	}
	return nil
}

func (p *Principal) subjectWithout(lost map[link]bool) *policy.Subject {
	kept := map[string]bool{}
	for _, m := range p.home.groups.Memberships(p.Caller.Entity) {
		for _, g := range m.Groups {
			kept[g.ID] = kept[g.ID] || !lost[link{membership, p.entityID(), m.Groups[0].ID}]
		}
	}
	subject := *p.Caller.Entity.Subject
	subject.Groups = slices.DeleteFunc(slices.Clone(subject.Groups), func(g policy.Named) bool { return !kept[g.ID] })
	return &subject
}

func (g *Graph) unlink(tx *state.Tx, l link) error {
	switch l.kind {
	case rolePolicy:
		g.store.Tokens.EndDeleted(tx, g.Now, l.holder) // their leases end too
		m, name := g.store.Mounts.Of(tx.View, l.holder)
		return m.Engine.Auth.Roles.Detach(tx.Below(m.Prefix), name, l.target)
	case tokenRolePolicy:
		return token.Disallow(tx, g.Now, l.holder, l.target)
	case entityPolicy:
		return identity.DetachFromEntity(tx, g.Now, l.holder, l.target)
	case groupPolicy:
		return g.store.Identities.DetachFromGroup(tx, g.Now, l.holder, l.target)
	case membership:
		return g.store.Identities.Leave(tx, g.Now, l.holder, l.target)
	}
	tx.Delete(l.holder)
	return tx.View.CheckRemovable(l.holder)
}
