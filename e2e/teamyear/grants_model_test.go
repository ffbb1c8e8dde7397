//go:build accept && linux

package teamyear

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

type role int

const (
	viewer role = iota + 1
	developer
	admin
)

func (r role) String() string { return [...]string{"none", "viewer", "developer", "admin"}[r] }

// grant is a role that an admin has given. Without a service or an expiry, it has no such limit.
type grant struct {
	who, environment, service string
	role                      role
	expires                   time.Time
}

func (g grant) isLimited() bool { return g.service != "" || !g.expires.IsZero() }

// share lets a person read a secret from one version on.
type share struct {
	who     string
	secret  *secret
	first   int
	expires time.Time
}

// The reasons why a person has no access.
const (
	noRole         = "no role allows it"
	expiredRole    = "the role has expired"
	deniedByPolicy = "a policy denies it"
	needsApproval  = "it needs approval"
)

// grants is what the team has allowed and protected. It uses no code of the product.
type grants struct {
	clock  func() time.Time
	roles  []grant
	shares []share
	// denied are the people with the policy denyProduction.
	denied map[string]bool
	// deniedVariables has the variables that a policy denies a person.
	deniedVariables map[string]*secret
	// guarded are the secrets that require approval.
	guarded map[*secret]bool
	// scheduledIn has the variables that each scheduled value came from.
	scheduledIn map[*secret]*secret
	// declared and secretlyNamed are the values that must never be settings.
	declared, secretlyNamed map[string]bool
}

func newGrants(clock func() time.Time) grants {
	return grants{
		clock: clock, denied: map[string]bool{}, guarded: map[*secret]bool{}, scheduledIn: map[*secret]*secret{},
		declared: map[string]bool{}, secretlyNamed: map[string]bool{}, deniedVariables: map[string]*secret{},
	}
}

func (s *secret) service() string { return strings.Split(s.path, "/")[1] }

func (m *grants) hasExpired(at time.Time) bool { return !at.IsZero() && !m.clock().Before(at) }

func (m *grants) isGuarded(s *secret) bool { return m.guarded[s] || m.guarded[m.scheduledIn[s]] }

// obstacle returns why a person cannot use a secret in a role, or "". Users are the variables that
// refer to the secret.
func (m *grants) obstacle(who string, needed role, s *secret, users []variable) string {
	reason := noRole
	for _, g := range m.roles {
		isTarget := slices.ContainsFunc(users, func(v variable) bool { return v.app.service() == g.service })
		covers := g.service == "" || g.service == s.service() || isTarget && needed == viewer
		applies := g.who == who && g.environment == s.environment() && g.role >= needed
		switch {
		case !applies || !covers:
		case m.hasExpired(g.expires):
			reason = expiredRole
		default:
			return m.restriction(who, s)
		}
	}
	return reason
}

// restriction returns what overrides a role or a share, or "".
func (m *grants) restriction(who string, s *secret) string {
	switch variables := m.deniedVariables[who]; {
	case m.denied[who] && s.environment() == "prod", variables == cmp.Or(m.scheduledIn[s], s):
		return deniedByPolicy
	case m.isGuarded(s):
		return needsApproval
	}
	return ""
}

func (m *grants) isShared(who string, s *secret, version int) bool {
	return m.restriction(who, s) == "" && slices.ContainsFunc(m.shares, func(x share) bool {
		return x.who == who && x.secret == s && version >= x.first && !m.hasExpired(x.expires)
	})
}

func (m *grants) rolesOf(who, environment string) []grant {
	return slices.DeleteFunc(slices.Clone(m.roles), func(g grant) bool { return g.who != who || g.environment != environment })
}

func (m *grants) hasOnlyLimitedRoles(who string) bool {
	held := slices.DeleteFunc(slices.Clone(m.roles), func(g grant) bool { return g.who != who })
	return len(held) > 0 && !slices.ContainsFunc(held, func(g grant) bool { return !g.isLimited() })
}

func (m *grants) setRoles(who, environment string, roles ...grant) {
	m.roles = append(slices.DeleteFunc(m.roles, func(g grant) bool { return g.who == who && g.environment == environment }), roles...)
}

// afterAdding returns a person's roles in an environment if a request for a role succeeds. An
// omitted limit stays, and a role that would make the new one pointless is replaced.
func (m *grants) afterAdding(asked grant) (after []grant, want verdict) {
	held := m.rolesOf(asked.who, asked.environment)
	if len(held) == 0 && !asked.isLimited() && m.hasOnlyLimitedRoles(asked.who) {
		return []grant{asked}, mustFail
	}
	if slices.ContainsFunc(held, func(g grant) bool { return m.hasExpired(g.expires) }) {
		want = mayFail
	}
	held = slices.DeleteFunc(held, func(g grant) bool { return m.hasExpired(g.expires) })
	isPermanent := slices.ContainsFunc(held, func(g grant) bool { return !g.isLimited() })
	added := []grant{asked}
	for _, old := range held {
		overlaps := old.service == asked.service || old.service == "" || asked.service == ""
		losesService := old.service != "" && asked.service == ""
		losesExpiry := overlaps && !old.expires.IsZero() && asked.expires.IsZero()
		isWider := old.role > asked.role || old.role == asked.role && old.service == ""
		switch {
		case isPermanent && !asked.isLimited():
		case losesService || losesExpiry:
			old.role, want = asked.role, mayFail
			after, added = append(after, old), nil
		case old.isLimited() && old.service == asked.service:
		case overlaps && isWider:
			want = mayFail
		default:
			after = append(after, old)
		}
	}
	return append(after, added...), want
}
