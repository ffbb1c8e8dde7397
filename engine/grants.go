package engine

import (
	"strings"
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

// AccountGrants is Credentials.Grants for an engine whose roles issue an account when the path
// credsPrefix+ROLE is read.
func AccountGrants(rolePrefix, credsPrefix string) func(Tx, string) (Grants, error) {
	return func(_ Tx, name string) (Grants, error) {
		g := Grants{Change: WriteOrDelete(name)}
		if role, ok := strings.CutPrefix(name, rolePrefix); ok {
			g.Read = Permissions(Read, credsPrefix+role)
		}
		return g, nil
	}
}
