package access

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// The prefixes of the identities in a lineage.
const (
	EntityIdentity      = "entity:"
	CertificateIdentity = "certificate:"
	TokenIdentity       = "token:"
)

// indirect precedes an identity that only break-glass orders look for. It has no effect on who can
// approve a request.
const indirect = "via:"

// maxCreators bounds a lineage. The oldest entries are always kept, so a long chain of credentials
// does not hide who started it.
const maxCreators = 32

// Self identifies the caller in a lineage: by entity, or else by certificate name or token.
func (c *Caller) Self() string {
	switch {
	case c.Entity != nil:
		return EntityIdentity + c.Entity.ID
	case IsCertificate(c.Record):
		return CertificateIdentity + c.Name
	}
	return TokenIdentity + c.ID
}

// Author names the caller in a record of who has changed something. The creator of a token chooses
// its display name, so that name alone could be anybody's.
func (c *Caller) Author() string {
	switch {
	case c == nil:
		return ""
	case c.Entity != nil && c.Entity.Subject.Entity.Name != "" && !strings.HasPrefix(c.Entity.Subject.Entity.Name, "entity_"):
		return c.Entity.Subject.Entity.Name
	case strings.HasPrefix(c.Token.GetPath(), "auth/token/create") && len(c.Creators) > 0:
		return fmt.Sprintf("token %s (%.8s), created by %s", cmp.Or(c.Name, "without a name"), cmp.Or(c.ID, "batch"), c.Creators[len(c.Creators)-1])
	}
	return cmp.Or(c.Name, c.Kind)
}

// Lineage returns the Creators of a credential that the caller creates.
func (c *Caller) Lineage() []string {
	if c == nil {
		return nil
	}
	own := []string{c.Self()}
	if c.Entity != nil && c.Token != nil && c.ID != "" { // an order can select the token without its entity
		own = []string{indirect + TokenIdentity + c.ID, c.Self()}
	}
	return JoinLineages(c.Creators, own)
}

// Indirect returns the lineage of a machine's credential that was obtained with another, such as a
// token for a SecretID.
func Indirect(lineage []string) (all []string) {
	for _, name := range lineage {
		all = JoinLineages(all, []string{indirect + strings.TrimPrefix(name, indirect)})
	}
	return all
}

// IsIndirect reports whether an identity of a lineage comes from Indirect.
func IsIndirect(name string) bool { return strings.HasPrefix(name, indirect) }

// AnyTokenOf names the unknown token with which an entity has created a credential. Releases before
// 0.8.0 recorded only the entity.
func AnyTokenOf(identity string) string { return "token-of:" + identity }

// CreatorIn returns the oldest identity of a lineage that is selected, or "".
func CreatorIn(lineage []string, isSelected func(identity string) bool) string {
	for i, entry := range lineage {
		name := strings.TrimPrefix(entry, indirect)
		namesToken := i > 0 && strings.HasPrefix(lineage[i-1], indirect+TokenIdentity)
		switch {
		case isSelected(name):
			return name
		case strings.HasPrefix(name, EntityIdentity) && !namesToken && isSelected(AnyTokenOf(name)):
			return AnyTokenOf(name)
		}
	}
	return ""
}

// IsOrphanBatch reports whether the caller has a batch token without a parent. Only its lineage
// connects it with its creator.
func (c *Caller) IsOrphanBatch() bool { return c != nil && c.Term != 0 && len(c.Parents) == 0 }

// JoinLineages returns the identities of both lineages, each once.
func JoinLineages(older, newer []string) []string {
	all := append(Difference(older, newer), newer...)
	if len(all) > maxCreators {
		all = slices.Delete(all, maxCreators/2, len(all)-maxCreators/2)
	}
	return all
}
