package team

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// member is a person or a group.
type member struct {
	id, name string
	// entity is nil for a group.
	entity *identity.Entity
	// method is the auth method of an external group.
	method *mount.Mount
	// held caches holdingsOf, which reads all tokens.
	held *holdings
}

func (m *member) pending() bool {
	return m.entity != nil && !slices.ContainsFunc(m.entity.Aliases, func(a *peerv1.AliasRecord) bool { return a.Heard != 0 })
}

// is reports whether an entity ID is the person's, or was before a merge.
func (m *member) is(id string) bool { return id == m.id || slices.Contains(m.entity.Merged, id) }

func (m *member) in(t *team, environment, level string) *conclavev1.TeamMember {
	return &conclavev1.TeamMember{
		Name: m.name, Group: m.entity == nil, Team: t.name, Environment: environment, Role: level, Pending: m.pending(), Disabled: m.entity != nil && m.entity.Disabled,
	}
}

func (r *request) membership(t *team, m *member, x role) *conclavev1.TeamMember {
	out := m.in(t, x.environment, x.level)
	if out.Service = x.Service; x.Expires != 0 {
		out.Expires, out.Expired = &timestamppb.Timestamp{Seconds: x.Expires}, x.Expired(r.call.Now)
	}
	return out
}

func (r *request) removal(t *team, m *member, x role) *conclavev1.TeamMember {
	out := r.membership(t, m, x)
	out.Role, out.PreviousRole = "", x.level
	return out
}

// membersOf returns the people and groups that have a role directly.
func (r *request) membersOf(x role) (all []*member, err error) {
	g := r.groups.Group(x.Group)
	if g == nil {
		return nil, nil
	}
	for _, id := range g.Members(r.tx.View) {
		m, err := r.person(id)
		if err != nil {
			return nil, err
		}
		all = append(all, m)
	}
	for _, id := range g.Groups {
		all = append(all, r.group(id))
	}
	return all, nil
}

// policiesOf returns the policies that a member has through its entity and groups.
func (r *request) policiesOf(m *member) []string {
	if g := r.groups.Group(m.id); g != nil {
		return g.Given
	}
	return m.entity.AllPolicies()
}

func (r *request) loginsOf(e *identity.Entity) []people.Login { return r.People.LoginsOf(r.tx.View, e) }

// namesOf returns all names by which an earlier state may know a member.
func (r *request) namesOf(m *member) []string {
	names := []string{m.name}
	if m.entity != nil {
		for _, l := range r.loginsOf(m.entity) {
			names = append(names, l.String())
		}
	}
	return access.Sorted(names)
}

func (r *request) person(id string) (*member, error) {
	e, err := r.Identities.Find(r.tx, id)
	if err != nil || e == nil {
		return nil, cmp.Or(err, identity.ErrNoEntity)
	}
	return &member{id: e.ID, entity: e, name: r.People.NameOf(r.tx, r.call.Now, e)}, nil
}

func (r *request) group(id string) *member {
	g := r.groups.Group(id)
	if g == nil {
		return &member{id: id, name: id}
	}
	m := &member{id: id, name: r.People.NameOfGroup(r.tx.View, g)}
	if g.Alias != nil {
		m.method = r.People.LoginAt(r.tx.View, g.Alias.Accessor, g.Alias.Name).Mount
	}
	return m
}

// candidates returns the logins that NAME or METHOD:NAME can mean. A misspelled method must not
// become part of a name, so a name with a colon needs its method.
func (r *request) candidates(text string) (all []people.Login, qualified bool, err error) {
	method, name, qualified := strings.Cut(text, ":")
	if text == "" || qualified && (name == "" || name != strings.TrimSpace(name)) || text != strings.TrimSpace(text) || engine.CheckLine("a name", text, 1024) != nil {
		return nil, false, invalid("specify a name as NAME or METHOD:NAME, without surrounding spaces")
	}
	for _, path := range slices.Sorted(maps.Keys(r.mounted)) {
		switch m := r.mounted[path]; {
		case !m.Method:
		case qualified && path == mount.Auth+method:
			return []people.Login{{Mount: m, Path: method, Name: name}}, true, nil
		case !qualified && people.UseMethod(r.tx.View, m):
			all = append(all, people.Login{Mount: m, Path: strings.TrimPrefix(path, mount.Auth), Name: text})
		}
	}
	if strings.HasPrefix(text, access.EntityIdentity) {
		return nil, false, nil
	}
	if qualified {
		err = fault.New(fault.NotFound, "no auth method is enabled at auth/%s; write METHOD:NAME with the method's path, such as ldap:alice", method)
	}
	return all, qualified, err
}

func ambiguous(logins []people.Login) error {
	var names []string
	for _, l := range logins {
		names = append(names, l.String())
	}
	return invalid("the name fits several auth methods; specify %s", strings.Join(names, " or "))
}

// purpose decides what happens to a name that has never logged in.
type purpose int

const (
	leaving     purpose = iota // it is not found
	offboarding                // it gets an entity if it is a stored user, or names its method
	joining                    // it gets an entity if one auth method fits
)

func (r *request) findPerson(text string, why purpose) (*member, error) {
	possible, qualified, err := r.candidates(text)
	if err != nil {
		return nil, err
	}
	if why == joining && len(possible) == 1 && !people.UseMethod(r.tx.View, possible[0].Mount) {
		return nil, invalid("people do not log in with auth/%s; to give a service access, see 'conclave app create --help'", possible[0].Path)
	}
	fits := func(m *people.Match) bool {
		hasLogin := slices.ContainsFunc(m.Logins, func(l people.Login) bool { return slices.ContainsFunc(possible, l.Equal) })
		return hasLogin && (m.ID != "" || why != leaving) || m.ByEntity && !qualified
	}
	m, err := r.People.Choose(r.tx, r.call.Now, text)
	if err != nil {
		return nil, err
	}
	if m != nil && fits(m) {
		id, err := m.Reserve(r.tx, r.call.Now)
		if err != nil {
			return nil, err
		}
		return r.person(id)
	}
	possible = slices.DeleteFunc(possible, func(l people.Login) bool {
		return l.Engine.Auth.UserNames || why == leaving || why == offboarding && !qualified
	})
	if len(possible) == 0 {
		return nil, fault.New(fault.NotFound, "nobody has the login name %q; %s", text, [...]string{
			leaving:     "see 'conclave team show', and add --group for a group",
			offboarding: "for somebody at an identity provider who has never logged in, write METHOD:NAME; for a certificate, run 'conclave operator cert revoke'",
			joining:     "check the spelling, or ask an operator to add the person with --invite",
		}[why])
	}
	return r.reserve(possible, qualified)
}

// reserve creates the entity of somebody who has never logged in.
func (r *request) reserve(logins []people.Login, qualified bool) (*member, error) {
	if len(logins) > 1 {
		return nil, ambiguous(logins)
	}
	l := logins[0]
	if claims := people.UserClaims(r.tx.View, l.Mount); slices.Equal(claims, []string{"sub"}) && (!qualified || engine.IsAddress(l.Name)) {
		return nil, fault.New(fault.NotFound, "auth/%s identifies people by the provider's ID (user_claim=sub), which %q would not match; "+
			"use a group of the provider, %[1]s:ID, or the entity ID that 'conclave whoami' shows after the person logs in", l.Path, l.Name)
	}
	id, err := identity.Reserve(r.tx, r.call.Now, l.Mount, l.Name)
	if err != nil {
		return nil, err
	}
	return r.person(id)
}

func (r *request) findGroup(text string, why purpose) (*member, error) {
	all, _, err := r.candidates(text)
	if err != nil {
		return nil, err
	}
	all = slices.DeleteFunc(all, func(l people.Login) bool {
		return l.Engine.Auth.UserNames || why == joining && !people.UseMethod(r.tx.View, l.Mount)
	})
	known := slices.DeleteFunc(slices.Clone(all), func(l people.Login) bool { return r.groups.Aliased(l.Mount, l.Name) == "" })
	switch {
	case len(known) == 1:
		return r.group(r.groups.Aliased(known[0].Mount, known[0].Name)), nil
	case len(known) > 1:
		return nil, ambiguous(known)
	case why == leaving && r.groups.ID(text) != "":
		return r.group(r.groups.ID(text)), nil
	case why == leaving:
		return nil, fault.New(fault.NotFound, "there is no group %q; see 'conclave team show'", text)
	case len(all) == 0:
		return nil, fault.New(fault.Precondition, "a group must come from an LDAP or OIDC auth method; ask an operator to enable one, or add people by name")
	case len(all) > 1:
		return nil, ambiguous(all)
	}
	l := all[0]
	r.call.Warn("Members of %s get the role at their next login. Conclave cannot verify that the provider has this group", l)
	id, err := r.Identities.AddExternalGroup(r.tx, r.call.Now, l.Mount, l.Name)
	return &member{id: id, name: l.String(), method: l.Mount}, err
}

func (r *request) findMember(in selection, why purpose) (*member, error) {
	if in.GetGroup() {
		return r.findGroup(in.GetMember(), why)
	}
	return r.findPerson(in.GetMember(), why)
}

func (r *request) peopleOf(m *member) (ids []string) {
	if m.entity != nil {
		return append([]string{m.id}, m.entity.Merged...)
	}
	if g := r.groups.Group(m.id); g != nil {
		for _, id := range g.Members(r.tx.View) {
			ids = append(ids, id)
			if e, _ := r.Identities.Find(r.unguarded(), id); e != nil { // a damaged entity must not block a removal
				ids = append(ids, e.Merged...)
			}
		}
	}
	return ids
}
