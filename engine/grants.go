package engine

import (
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/engine/impact"
)

// AnySegment stands for any one segment in a path of Grants, such as a version.
const AnySegment = "\x00"

// Grants are the permissions that give access to a credential or a role. Each suffices alone.
type Grants struct {
	// Read returns the value, Use works with it without returning it, and Change replaces or
	// deletes it.
	Read, Use, Change []Permission
	// Relabel changes the environment that policies see.
	Relabel []Permission
	// Shared says that roles of any environment can use the credential, as they do an issuer.
	Shared bool
}

// Permissions returns the permissions for a verb on some paths.
func Permissions(verb Verb, paths ...string) []Permission {
	all := make([]Permission, len(paths))
	for i, path := range paths {
		all[i] = Permission{Verb: verb, Path: path}
	}
	return all
}

// WriteOrDelete returns the permissions that change the record at a path.
func WriteOrDelete(path string) []Permission {
	return []Permission{{Verb: Write, Path: path}, {Verb: Delete, Path: path}}
}

// Grants returns the requests that give access to a credential or role.
func (e *Engine) Grants(tx Tx, name string) (g Grants, err error) {
	const changes = impact.Configure | impact.Change | impact.Destroy
	for i := range e.Routes {
		r := &e.Routes[i]
		if !r.Impact.Action.Has(impact.Reveal | impact.Use | impact.Writes) {
			continue
		}
		path, ok := r.pathTo(name)
		if !ok {
			continue
		}
		p := Permission{Verb: r.Verb, Path: path}
		if r.Impact.StandsFor != "" {
			p.StandsFor = r.Impact.StandsFor + name
		}
		add := func(to *[]Permission, action impact.Action) {
			if r.Impact.Action.Has(action) && !slices.Contains(*to, p) {
				*to = append(*to, p)
			}
		}
		add(&g.Read, impact.Reveal)
		add(&g.Use, impact.Use)
		add(&g.Change, changes)
		add(&g.Relabel, impact.Relabel)
	}
	if e.Credentials == nil || e.Credentials.Grants == nil {
		return g, nil
	}
	return e.Credentials.Grants(tx, name, g)
}

// AccountGrants is Credentials.Grants for an engine whose roles issue an account when the path
// credsPrefix+ROLE is read.
func AccountGrants(rolePrefix, credsPrefix string) func(Tx, string, Grants) (Grants, error) {
	return func(_ Tx, name string, g Grants) (Grants, error) {
		if role, ok := strings.CutPrefix(name, rolePrefix); ok {
			g.Read = Permissions(Read, credsPrefix+role)
		}
		return g, nil
	}
}
