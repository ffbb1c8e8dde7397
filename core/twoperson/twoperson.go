// Package twoperson decides whether a caller is a second person. Approvals, access reviews,
// sign-offs and rotation exceptions all use this rule. See ADR 90.
package twoperson

import (
	"cmp"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Of describes the author of something that a second person must approve.
func Of(c *access.Caller) *conclavev1.Actor {
	a := &conclavev1.Actor{Name: cmp.Or(c.Name, c.Kind), Identities: []string{c.Self()}}
	if c.Entity != nil {
		a.EntityId = c.Entity.ID
		// The creator of a token chooses its display name. Generated entity names tell nothing.
		if name := c.Entity.Subject.Entity.Name; !strings.HasPrefix(name, "entity_") {
			a.Name = cmp.Or(name, a.Name)
		}
	}
	if isPerson(c) {
		return a
	}
	for _, creator := range slices.Backward(c.Creators) { // the creator of a token can use it
		if strings.HasPrefix(creator, access.EntityIdentity) {
			a.Identities = slices.Compact(append(a.Identities, creator))
			break
		}
	}
	return a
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
	switch {
	case slices.ContainsFunc(author.GetIdentities(), func(id string) bool { return has(c, id) || isNamesake(c, id) }):
		return denied("the requester cannot approve their own request; ask another person")
	case slices.ContainsFunc(author.GetIdentities(), func(id string) bool { return slices.Contains(c.Creators, id) }):
		return denied("a credential that the requester created cannot approve; " +
			"ask another approver, or get your certificate, password or alias from another administrator")
	}
	return nil
}

// isNamesake reports whether an identity is an unbound certificate with one of a person's names.
// People keep such a certificate when they get an entity.
func isNamesake(person *access.Caller, identity string) bool {
	name, unbound := strings.CutPrefix(identity, "certificate:")
	names := []string{person.Name, person.Entity.Subject.Entity.Name}
	for _, alias := range person.Entity.Subject.Aliases {
		names = append(names, alias.Name)
	}
	return unbound && slices.ContainsFunc(names, func(own string) bool { return strings.EqualFold(own, name) })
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
