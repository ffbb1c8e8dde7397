package token

import (
	"bytes"
	"net/netip"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// confine keeps a new token from doing more than its maker's: by working from other networks or
// without a certificate, or by the lack of a policy that forbids.
func (s *Store) confine(v *state.View, caller *access.Caller, r *peerv1.TokenRecord, now time.Time) error {
	if len(r.BoundCidrs) == 0 {
		r.BoundCidrs = cidrs(caller.Bound)
	}
	if len(caller.Bound) > 0 && !narrower(r.BoundCidrs, caller.Bound) {
		return fault.New(fault.Denied, "the token would be valid from networks that its creator's token is not; use a token role to allow this")
	}
	if len(r.CertificateSha256) == 0 {
		r.CertificateSha256 = caller.Certificate
	}
	if len(caller.Certificate) > 0 && !bytes.Equal(caller.Certificate, r.CertificateSha256) {
		return fault.New(fault.Denied, "the token would be bound to a different client certificate than its creator's token; use a token role to allow this")
	}
	if len(caller.Certificate) > 0 && caller.Namespace == v.Namespace() {
		r.CertifiedBy, r.Chain = caller.Certifier, caller.Chain
	}
	if caller.Namespace != v.Namespace() { // then it has the policy default alone, which is everybody's
		return nil
	}
	alone := &access.Caller{Policies: access.Difference(r.Policies, []string{access.Default})}
	if r.EntityId != "" { // whose policies go on to count
		alone.Entity = caller.Entity
	}
	whole := caller.ACL
	switch has, gives := slices.Contains(caller.AllPolicies(), access.Default), slices.Contains(r.Policies, access.Default); {
	case has && gives: // who lacks it may still give it
		alone.Policies = append(alone.Policies, access.Default)
	case has && v.RevisionOf(access.PoliciesPrefix+access.Default) == 0: // nothing is forbidden by the one that is built in
		without := *caller
		without.Policies = access.Difference(caller.Policies, []string{access.Default})
		var err error
		if whole, err = s.access.ACL(v, &without, nil); err != nil {
			return err
		}
	}
	acl, err := s.access.ACL(v, alone, nil)
	if err != nil {
		return err
	}
	by := whole.Restrains(acl, now)
	if by == nil {
		return nil
	}
	how := "add this policy to the token"
	if r.EntityId == "" && len(by.Templates()) > 0 {
		how = "the rule depends on an entity, which an orphan lacks, so do not create an orphan"
	}
	if len(caller.Withdrawn) > 0 && !slices.Contains(caller.AllPolicies(), by.Policy) {
		how = "the creator's token has lost this policy, so log in again"
	}
	return fault.New(fault.Denied, "%q (policy %s, line %d) restricts the creator but would not restrict the token: %s, or use a token role", by.Path, by.Policy, by.Line, how)
}

// networks reads those of a token. What is none was refused, or will be.
func networks(texts []string) (all []netip.Prefix) {
	for _, cidr := range texts {
		if p, err := engine.Network(cidr); err == nil {
			all = append(all, p)
		}
	}
	return all
}

func cidrs(networks []netip.Prefix) (all []string) {
	for _, p := range networks {
		all = append(all, p.String())
	}
	return all
}

// narrower reports whether each of the networks lies in one of the wide ones.
func narrower(texts []string, wide []netip.Prefix) bool {
	return !slices.ContainsFunc(networks(texts), func(p netip.Prefix) bool {
		return !slices.ContainsFunc(wide, func(w netip.Prefix) bool { return w.Bits() <= p.Bits() && w.Contains(p.Addr()) })
	})
}

// checkEntity refuses a token that loses the maker's entity if rules in its own policies speak of
// that and hold something back from the maker: they would hold back nothing from the token. This is
// so even with sudo or a token role. These may leave the whole policy out, but nobody expects half
// of one. A role that names both the policies and another entity means just that.
func (s *Store) checkEntity(v *state.View, caller *access.Caller, r *peerv1.TokenRecord, role *conclavev1.TokenRole, now time.Time) error {
	if caller.Entity == nil || r.EntityId != "" && (listing(role) || r.EntityId == caller.Entity.ID || r.EntityId == caller.Token.GetEntityId()) {
		return nil
	}
	with, err := s.access.ACL(v, &access.Caller{Policies: r.Policies, Entity: &access.Entity{Subject: caller.Entity.Subject}}, nil)
	if err != nil {
		return err
	}
	without, err := s.access.ACL(v, &access.Caller{Policies: r.Policies}, nil)
	if err != nil || with == without { // shared, because there are no templates
		return err
	}
	by := with.Restrains(without, now)
	if by == nil {
		return nil
	}
	return fault.New(fault.Denied, "%q (policy %s, line %d) depends on the creator's entity, which the token would not have: omit the policy, or do not create an orphan", by.Path, by.Policy, by.Line)
}
