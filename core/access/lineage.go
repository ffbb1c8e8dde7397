package access

import (
	"slices"
)

// EntityIdentity begins the identity of an entity in a lineage.
const EntityIdentity = "entity:"

// maxCreators bounds a lineage. The oldest entries are always kept, so a long chain of credentials
// does not hide who started it.
const maxCreators = 32

// Self identifies the caller in a lineage: by entity, or else by certificate name or token.
func (c *Caller) Self() string {
	switch {
	case c.Entity != nil:
		return EntityIdentity + c.Entity.ID
	case IsCertificate(c.Record):
		return "certificate:" + c.Name
	}
	return "token:" + c.ID
}

// Lineage returns the Creators of a credential that the caller creates.
func (c *Caller) Lineage() []string {
	if c == nil {
		return nil
	}
	return JoinLineages(c.Creators, []string{c.Self()})
}

// JoinLineages returns the identities of both lineages, each once.
func JoinLineages(older, newer []string) []string {
	all := append(Difference(older, newer), newer...)
	if len(all) > maxCreators {
		all = slices.Delete(all, maxCreators/2, len(all)-maxCreators/2)
	}
	return all
}
