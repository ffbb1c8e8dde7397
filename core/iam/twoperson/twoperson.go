// Package twoperson decides whether a caller is a second person. Every approving route uses
// CheckDistinct, the stricter CheckIndependent, or Check, which is the strictest. See
// docs/internals/design/access.md#the-two-person-rule.
package twoperson

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Prefixes of an Actor's identities, besides access.EntityIdentity.
const (
	certificatePrefix = "certificate:"
	// namePrefix begins the digest of an entity's name or alias. An alias can be a role ID, which
	// approvers must not see.
	namePrefix = "name:"
	// creatorPrefix precedes an identity that could have a copy of the author's credential. That
	// identity cannot approve, but the other people whose credentials it created can.
	creatorPrefix = "creator:"
)

// holder describes a caller without the creators of its credential.
func holder(c *access.Caller) *conclavev1.Actor {
	a := &conclavev1.Actor{Name: c.Author(), Identities: []string{c.Self()}}
	if c.Entity == nil && cmp.Or(c.Name, c.Kind) == c.Kind { // it claims no name, and Vault's API returns this
		a.Name = c.Kind
	}
	if c.Entity != nil {
		a.EntityId = c.Entity.ID
		for _, id := range c.Entity.Merged {
			a.Identities = append(a.Identities, access.EntityIdentity+id)
		}
		a.Identities = append(a.Identities, namesOf(c.Entity)...)
	}
	return a
}

// Named describes an author of whom only a certificate name or an entity ID was stored.
func Named(name, entityID string) *conclavev1.Actor {
	if entityID == "" {
		return &conclavev1.Actor{Name: name, Identities: []string{certificatePrefix + name}}
	}
	return &conclavev1.Actor{Name: name, EntityId: entityID, Identities: []string{access.EntityIdentity + entityID}}
}

// Of describes the author of something that a second person must approve.
func Of(c *access.Caller) *conclavev1.Actor {
	a := holder(c)
	for _, creator := range c.Creators {
		// An unbound certificate that has set up all people does not exclude its namesake.
		if c.Entity == nil && !access.IsIndirect(creator) || strings.HasPrefix(creator, access.EntityIdentity) {
			a.Identities = append(a.Identities, creatorPrefix+creator)
		}
	}
	if isPerson(c) {
		return a
	}
	for _, creator := range slices.Backward(c.Creators) { // the creator of a token can use it
		if strings.HasPrefix(creator, access.EntityIdentity) {
			a.Identities = append(a.Identities, creator)
			break
		}
	}
	return a
}

func nameIdentity(name string) string {
	sum := sha256.Sum256([]byte(strings.ToLower(name)))
	return namePrefix + hex.EncodeToString(sum[:16])
}

func namesOf(e *access.Entity) []string {
	names := []string{nameIdentity(cmp.Or(e.Subject.Entity.Name, e.ID))}
	for _, alias := range e.Subject.Aliases {
		names = append(names, nameIdentity(alias.Name))
	}
	return access.Sorted(names)
}

// IsBound reports whether the caller uses a certificate that is bound to an entity, or a token that
// has inherited the entity of such a certificate.
func IsBound(c *access.Caller) bool {
	return c.Entity != nil && c.Token.GetLogin() == nil && (c.Token != nil || access.IsCertificate(c.Record))
}

func isPerson(c *access.Caller) bool {
	return c.Entity != nil && (c.Token.GetPerson() || access.IsCertificate(c.Record))
}

func denied(why string) error { return fault.New(fault.Denied, "permission denied: %s", why) }

const logIn = "log in with userpass, OIDC or LDAP, or use a certificate from 'conclave operator cert issue --entity'"

// CheckPerson rejects a caller who has not authenticated as a person.
func CheckPerson(c *access.Caller) error {
	switch {
	case c == nil:
		return access.ErrAnonymous
	case c.Entity == nil:
		return denied("a caller without an entity cannot approve; " + logIn)
	case len(c.Parents) > 0:
		return denied("a child token cannot approve; " + logIn)
	case !isPerson(c):
		return denied("only the login of a person can approve; " + logIn)
	case c.Token != nil && c.Token.EntityId != c.Entity.ID:
		return denied("your entity was merged after this login; log in again to approve")
	}
	return nil
}

// Check rejects a caller who is not a second person to the author.
func Check(author *conclavev1.Actor, c *access.Caller) error {
	if err := CheckPerson(c); err != nil {
		return err
	}
	return CheckIndependent(author, c)
}

// CheckIdentified rejects a token without an entity, because one person can have any number of
// them.
func CheckIdentified(c *access.Caller, operation string) error {
	if c.Entity == nil && !access.IsCertificate(c.Record) {
		return fault.New(fault.Precondition, "%s requires two identified people: log in as yourself, or use your own certificate", operation)
	}
	return nil
}

// Same reports whether two callers have the same entity, or share a name.
func Same(a, b *access.Caller) bool {
	return CheckDistinct(holder(a), b) != nil || CheckDistinct(holder(b), a) != nil
}

// CheckDistinct rejects a caller with the author's entity or name.
func CheckDistinct(author *conclavev1.Actor, c *access.Caller) error {
	switch {
	case slices.ContainsFunc(author.GetIdentities(), func(id string) bool { return has(c, id) }):
		return denied("the requester cannot approve their own request; ask another person")
	case slices.ContainsFunc(author.GetIdentities(), func(id string) bool { return isNamesake(c, id) }):
		return denied("the requester has your name or alias, and nobody can approve their own request; ask another person")
	}
	return nil
}

// CheckIndependent is CheckDistinct, and also rejects a caller if either created the other's
// credential.
func CheckIndependent(author *conclavev1.Actor, c *access.Caller) error {
	if err := CheckDistinct(author, c); err != nil {
		return err
	}
	switch {
	case slices.ContainsFunc(author.GetIdentities(), func(id string) bool { return slices.Contains(c.Creators, id) }):
		return denied("a credential that the requester created cannot approve; " +
			"ask another approver, or get your certificate, password or alias from another administrator")
	case slices.ContainsFunc(author.GetIdentities(), func(id string) bool { return isCreator(c, id) }):
		return denied("you created the requester's credential, directly or through another credential; ask another approver")
	}
	return nil
}

func isCreator(person *access.Caller, identity string) bool {
	creator, ok := strings.CutPrefix(identity, creatorPrefix)
	return ok && (has(person, creator) || isNamesake(person, creator))
}

// isNamesake reports whether an identity has one of a person's names. People keep their unbound
// certificate when they get an entity, and each auth method creates its own entity for them.
func isNamesake(person *access.Caller, identity string) bool {
	if name, unbound := strings.CutPrefix(identity, certificatePrefix); unbound {
		return strings.EqualFold(name, person.Name) || isNamesake(person, nameIdentity(name))
	}
	if person.Entity == nil {
		return identity == nameIdentity(person.Name)
	}
	return slices.Contains(namesOf(person.Entity), identity)
}

// Is reports whether the caller is the author.
func Is(author *conclavev1.Actor, c *access.Caller) bool {
	return len(author.GetIdentities()) > 0 && has(c, author.Identities[0])
}

// has reports whether an identity is the caller's, or was merged into it.
func has(c *access.Caller, identity string) bool {
	entity, isEntity := strings.CutPrefix(identity, access.EntityIdentity)
	return identity == c.Self() || isEntity && c.Entity != nil && slices.Contains(c.Entity.Merged, entity)
}
