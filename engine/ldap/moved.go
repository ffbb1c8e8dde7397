package ldap

import (
	"slices"

	goldap "github.com/go-ldap/ldap/v3"

	"github.com/conclave-secrets/conclave/internal/directory"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// presentLogins returns the DNs at which the account may bind now. Without a search, an entry that
// was moved looks like one that was deleted.
func (e *editor) presentLogins() []string {
	all := slices.Clone(e.change.Logins)
	for _, dn := range e.change.Logins {
		moved, err := e.namesakesOfMissing(dn)
		if err != nil {
			e.warn("Conclave cannot check whether the account was moved: %s", fault.From(err).Msg)
		}
		for _, entry := range moved {
			all = append(all, entry.DN)
		}
	}
	return all
}

// namesakesOfMissing searches the naming context of a DN that has no entry.
func (e *editor) namesakesOfMissing(dn string) ([]*goldap.Entry, error) {
	const attribute = "namingContexts"
	if entry, err := e.conn.Read(dn); entry != nil || err != nil {
		return nil, err
	}
	parsed, err := goldap.ParseDN(dn)
	if err != nil {
		return nil, err
	}
	root, err := e.conn.Read("", attribute)
	if root == nil {
		return nil, err
	}
	for _, base := range root.GetEqualFoldAttributeValues(attribute) {
		if suffix, err := goldap.ParseDN(base); err == nil && suffix.AncestorOfFold(parsed) {
			name := parsed.RDNs[0].Attributes[0]
			return e.conn.FindTwo(base, directory.Equals(name.Type, name.Value))
		}
	}
	return nil, nil
}
