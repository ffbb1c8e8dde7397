package team

import (
	"cmp"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/lifecycle/reach"
)

// holdings are the policies of a person, or of a group's members.
type holdings struct {
	// certain come from entities, groups, stored users and tokens. Possible ones depend on what a
	// provider reports at a later login.
	certain, possible []string
	// direct are the certain ones that no group gives.
	direct  []string
	subject *policy.Subject
}

func (r *request) holdingsOf(m *member) (*holdings, error) {
	h, entities := &holdings{certain: []string{access.Default}}, []string{m.id}
	if m.entity != nil {
		h.subject = m.entity.Access().Subject
	} else {
		entities, h.possible = nil, r.offeredBy(m.method)
		if g := r.groups.Group(m.id); g != nil {
			entities, h.certain = g.Members(r.tx.View), append(h.certain, g.Given...)
		}
	}
	ids := map[string]bool{}
	for _, id := range entities {
		e := m.entity
		if e == nil {
			var err error
			if e, err = r.Identities.Find(r.unguarded(), id); err != nil || e == nil {
				return nil, cmp.Or(err, identity.ErrNoEntity)
			}
		}
		for _, id := range append([]string{id}, e.Merged...) {
			ids[id] = true
		}
		h.certain, h.direct = append(h.certain, e.AllPolicies()...), append(h.direct, e.Policies...)
		for _, l := range r.loginsOf(e) {
			if record := r.recordOf(l); record != "" {
				h.direct = append(h.direct, r.policiesAt(l.Mount, record)...)
			} else if m.entity != nil {
				h.possible = append(h.possible, r.offeredBy(l.Mount)...)
			}
		}
	}
	err := r.eachToken(func(record string, t *peerv1.TokenRecord) {
		if ids[t.EntityId] && !reach.TokenHasEnded(r.tx.View, r.call.Now, r.Tokens, record) {
			h.direct = append(h.direct, t.Policies...)
		}
	})
	h.direct = access.Sorted(access.Lower(h.direct))
	h.certain = access.Sorted(append(h.certain, h.direct...))
	return h, err
}

// recordOf returns the record of a user or directory account inside its auth method, or "".
func (r *request) recordOf(l people.Login) string {
	e := l.Engine
	if e.Auth.Roles == nil || !e.Auth.UserNames && !e.Auth.DirectoryNames || r.tx.View.Index(l.Prefix+e.Auth.Roles.Prefix+l.Name) == nil {
		return ""
	}
	return e.Auth.Roles.Prefix + l.Name
}

func (r *request) policiesAt(m *mount.Mount, record string) []string {
	l, err := m.Engine.Auth.Terms(r.unguarded().Below(m.Prefix), record)
	if err != nil { // a login would fail too
		return nil
	}
	return l.Policies
}

// offeredBy returns the policies that an unknown person can get from an auth method.
func (r *request) offeredBy(m *mount.Mount) (names []string) {
	if m == nil || m.Engine.Auth.Roles == nil || m.Engine.Auth.UserNames {
		return nil
	}
	prefixes := m.Engine.Auth.Roles.Mappings
	if len(prefixes) == 0 {
		prefixes = []string{m.Engine.Auth.Roles.Prefix}
	}
	for _, prefix := range prefixes {
		for path := range r.tx.View.Scan(m.Prefix+prefix, "") {
			names = append(names, r.policiesAt(m, path[len(m.Prefix):])...)
		}
	}
	for _, external := range r.groups.External() {
		if g := r.groups.Group(external.Groups[0].ID); g.Alias.Accessor == m.Accessor {
			names = append(names, g.Given...)
		}
	}
	return names
}

// eachToken visits the entity and the policies of each stored token that has not expired.
func (r *request) eachToken(visit func(path string, t *peerv1.TokenRecord)) error {
	t := new(peerv1.TokenRecord)
	fields := state.FieldsOf(t, "entity_id", "policies")
	for record := range r.tx.View.Sweep(token.Prefix) {
		if !access.Lives(record.Index, r.call.Now) {
			continue
		}
		if err := record.Decode(t, fields); err != nil {
			return err
		}
		visit(record.Path, t)
	}
	return nil
}
