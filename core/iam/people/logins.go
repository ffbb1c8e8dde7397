package people

import (
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// Login is a name at an auth method.
type Login struct {
	*mount.Mount
	// Path is that of the method, without "auth/".
	Path, Name string
}

func (l Login) String() string { return l.Path + ":" + l.Name }

// Equal compares the method and the name.
func (l Login) Equal(other Login) bool { return l.Path == other.Path && l.Name == other.Name }

// LoginAt has no mount if the auth method was disabled.
func (d Directory) LoginAt(v *state.View, accessor, name string) Login {
	e, m := d.Mounts.ByAccessor(v, accessor)
	return Login{m, strings.TrimPrefix(e.GetMount().GetPath(), mount.Auth), name}
}

// LoginsOf returns an entity's logins at enabled auth methods.
func (d Directory) LoginsOf(v *state.View, e *identity.Entity) (all []Login) {
	for _, a := range e.Aliases {
		if l := d.LoginAt(v, a.Accessor, a.Name); l.Mount != nil {
			all = append(all, l)
		}
	}
	return all
}

// NameOf returns the name of a person in teams and reports.
func (d Directory) NameOf(tx *state.Tx, now time.Time, e *identity.Entity) string {
	if logins := d.LoginsOf(tx.View, e); len(logins) > 0 {
		return logins[0].String()
	}
	return d.Display(tx, now, &Match{ID: e.ID, Entity: e})
}

// NameByID is NameOf for an ID. It returns the ID if that is of no entity that can be read.
func (d Directory) NameByID(tx *state.Tx, now time.Time, id string) string {
	if e, _ := d.Identities.Find(tx, id); e != nil {
		return d.NameOf(tx, now, e)
	}
	return id
}

// NameOfGroup prefers the name that the identity provider has for a group.
func (d Directory) NameOfGroup(v *state.View, g *identity.Group) string {
	if g.Alias != nil {
		if l := d.LoginAt(v, g.Alias.Accessor, g.Alias.Name); l.Mount != nil {
			return l.String()
		}
	}
	return g.Name
}

// UserClaims returns the claims by which the browser logins of an OIDC method name people.
func UserClaims(v *state.View, m *mount.Mount) (claims []string) {
	if !isOIDC(m) {
		return nil
	}
	for record := range v.Scan(m.Prefix+m.Engine.Auth.Roles.Prefix, "") {
		if role := browserRole(v, record); role != nil {
			claims = append(claims, strings.TrimPrefix(role.UserClaim, "/"))
		}
	}
	return access.Sorted(claims)
}

func isOIDC(m *mount.Mount) bool { return m.Engine.Type == "jwt" || m.Engine.Type == "oidc" }

func browserRole(v *state.View, record string) *conclavev1.JWTRole {
	role, err := state.Read(v.Begin(false), record, new(conclavev1.JWTRole))
	if err != nil || role.RoleType == "jwt" {
		return nil
	}
	return role
}

// UseMethod reports whether people log in with an auth method.
func UseMethod(v *state.View, m *mount.Mount) bool {
	if isOIDC(m) {
		return len(UserClaims(v, m)) > 0
	}
	return slices.ContainsFunc(m.Engine.Routes, func(route engine.Route) bool { return route.People })
}

// UseRole is UseMethod for the role with a record.
func UseRole(v *state.View, m *mount.Mount, record string) bool {
	if isOIDC(m) {
		return browserRole(v, record) != nil
	}
	return UseMethod(v, m)
}

// NameOfPerson is NameOf for an entity ID. It returns "" unless the entity has a person's login.
func (d Directory) NameOfPerson(v *state.View, id string) string {
	e, _ := d.Identities.Find(v.Begin(false), id) // a report keeps the recorded name of a damaged entity
	if e == nil {
		return ""
	}
	logins := d.LoginsOf(v, e)
	if !slices.ContainsFunc(logins, func(l Login) bool { return UseMethod(v, l.Mount) }) {
		return ""
	}
	return logins[0].String()
}
