package token

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
)

// A token's record keeps the policies that it was issued with. What is left of them is evaluated
// from its role and its ancestors, so a withdrawal writes no token. See
// docs/internals/design/access.md#withdrawals.

// remainder is what has become of a token since it was issued.
type remainder struct {
	// withdrawn are the policies of the record that its role or its parent no longer has.
	withdrawn []string
	// withoutTeamRoles is access.Caller.WithoutTeamRoles.
	withoutTeamRoles bool
	// revoked says that a certificate behind the token or one of its ancestors is revoked.
	revoked bool
	// certified says that revoked depends on View.Revocations.
	certified bool
}

// follow applies the withdrawals since a token was issued to its caller.
func (s *Store) follow(v *state.View, id *access.Caller) error {
	tx := v.Begin(true)
	left, err := s.remainderOf(tx, id.Token, id.Origin, id.Parents)
	if err != nil {
		return err
	}
	id.Reads, id.WithoutTeamRoles, id.Ended = tx.Reads(), left.withoutTeamRoles, id.Ended || left.revoked
	if left.certified {
		id.Revocations = v.Revocations()
	}
	if len(left.withdrawn) > 0 {
		id.Policies, id.Withdrawn = access.Difference(id.Policies, left.withdrawn), left.withdrawn
		return nil
	}
	// A new record only adds policies. Most of an LDAP user's groups have none, and each request
	// would look for them.
	maps.DeleteFunc(id.Reads, func(_ string, revision uint64) bool { return revision == 0 })
	return nil
}

func (s *Store) remainderOf(tx *state.Tx, r *peerv1.TokenRecord, origin string, parents []string) (left remainder, err error) {
	above, given, err := s.ofParent(tx, parents)
	if err != nil {
		return left, err
	}
	isGiven, err := s.givenBy(tx, origin, r)
	if err != nil {
		return left, err
	}
	for _, name := range r.Policies {
		if !isGiven(name) || !r.Listed && slices.Contains(above.withdrawn, name) {
			left.withdrawn = append(left.withdrawn, name)
		}
	}
	left.withoutTeamRoles = r.GetWithoutTeamRoles()
	if r.WithoutTeamRoles == nil && len(parents) > 0 && s.hasCreatorsEntity(r, origin) {
		left.withoutTeamRoles = r.Listed || above.withoutTeamRoles || !samePolicies(r.Policies, given) || letGo(tx.View, parents[0])
	}
	chain := s.chainOf(tx.View, origin, r)
	left.certified = above.certified || chain != ""
	if left.revoked = above.revoked || isBondRevoked(tx, r); !left.revoked {
		left.revoked, err = s.isChainRevoked(tx.View, cmp.Or(r.CertifiedBy, origin), chain)
	}
	return left, err
}

// ofParent returns the remainder of a token's parent, and the policies that the parent was issued
// with. The policies of a namespace above are other ones, and access.Caller.Maker covers the rest.
func (s *Store) ofParent(tx *state.Tx, parents []string) (left remainder, policies []string, err error) {
	if len(parents) == 0 || strings.HasPrefix(parents[0], access.Up) {
		return left, nil, nil
	}
	x := tx.View.Index(parents[0])
	if x == nil || x.Gone {
		return left, nil, nil
	}
	if access.IsCertificate(parents[0]) {
		cert, err := readCertificate(tx.View, parents[0])
		return left, policiesOf(cert), err
	}
	parent, err := readToken(tx, parents[0])
	if err != nil {
		return left, nil, err
	}
	left, err = s.remainderOf(tx, parent, IndexOf(x).Origin, parents[1:])
	return left, parent.Policies, err
}

// givenBy returns a test for the policies that the role or user of a token still gives.
func (s *Store) givenBy(tx *state.Tx, origin string, r *peerv1.TokenRecord) (func(policy string) bool, error) {
	all := func(string) bool { return true }
	if tx.View.Index(origin) == nil { // it has no role, or has ended with it
		return all, nil
	}
	if name, ok := strings.CutPrefix(origin, rolesPrefix); ok {
		role, err := Role(tx, name)
		lostList := r.Listed && !listing(role)
		return func(name string) bool { return gives(role, name) && (!lostList || name == access.Default) }, err
	}
	m, role, err := s.methodOf(tx.View, origin)
	if err != nil || m == nil || m.Engine.Auth.Terms == nil {
		return all, err
	}
	l, err := m.Engine.Auth.Terms(tx.Below(m.Prefix), role)
	if err != nil {
		return nil, err
	}
	given := policiesOfLogin(l)
	return func(name string) bool { return slices.Contains(given, name) }, nil
}

// hasCreatorsEntity is false for a child token whose role has given it an entity_alias.
func (s *Store) hasCreatorsEntity(r *peerv1.TokenRecord, origin string) bool {
	return r.EntityId != "" && (origin == created || r.Login.GetAccessor() != s.mounts.BuiltIn[mount.Tokens].Accessor)
}

// samePolicies ignores the policy default, which a creator can omit without naming any.
func samePolicies(a, b []string) bool {
	return slices.Equal(access.Sorted(slices.Concat(a, []string{access.Default})), access.Sorted(slices.Concat(b, []string{access.Default})))
}

// splitTeamRoles divides the policies of an entity.
func splitTeamRoles(v *state.View, policies []string) (others, roles []string) {
	for _, name := range policies {
		if teams.IsRole(v, name) {
			roles = append(roles, name)
		} else {
			others = append(others, name)
		}
	}
	return others, roles
}
