// Package access knows who calls, what their policies allow, and what they may change of the rights
// of others.
package access

import (
	"fmt"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// PoliciesPrefix begins the records of policies.
	PoliciesPrefix = "core/policies/"
	// Root permits everything. It is built in: no text of this name can be written, and only who
	// has it can give it.
	Root = "root"
	// Default is part of every token that does not refuse it.
	Default = "default"
)

// DefaultText lets the holder of a token look after it, and see who they are and what they may do.
// What it allows of the rotation of a secret depends on what they may do with that.
// It has no templates, so that many can share an ACL.
const DefaultText = `
path "auth/token/lookup-self"        { capabilities = ["read"] }
path "auth/token/renew-self"         { capabilities = ["update"] }
path "auth/token/revoke-self"        { capabilities = ["update"] }
path "sys/policies/why-self"         { capabilities = ["read"] }
path "sys/policies/paths-self"       { capabilities = ["read"] }
path "sys/capabilities-self"         { capabilities = ["update"] }
path "sys/internal/ui/resultant-acl" { capabilities = ["read"] }
path "sys/tools/hash"                { capabilities = ["update"] }
path "sys/tools/hash/*"              { capabilities = ["update"] }
path "identity/lookup/self"          { capabilities = ["read"] }
path "sys/leases/lookup"             { capabilities = ["update"] }
path "sys/leases/renew"              { capabilities = ["update"] }
path "sys/renew"                     { capabilities = ["update"] }
path "cubbyhole/*"                   { capabilities = ["create", "read", "update", "delete", "list"] }
path "sys/wrapping/*"                { capabilities = ["update"] }
path "sys/inventory"                 { capabilities = ["read"] }
path "sys/rotation/report"           { capabilities = ["read"] }
path "sys/rotation/why/*"            { capabilities = ["read"] }
path "sys/rotation/impact/*"         { capabilities = ["read"] }
path "sys/rotation/rotate/*"         { capabilities = ["update"] }
path "sys/rotation/cancel/*"         { capabilities = ["update"] }
path "sys/rotation/pause/*"          { capabilities = ["update"] }
path "sys/rotation/exceptions/*"     { capabilities = ["update", "delete"] }
`

// Policies makes ACLs of the stored policies, and keeps what it has parsed.
type Policies struct {
	// MissingRole names the team role that would allow a denied request, or returns "". It can be
	// nil.
	MissingRole func(v *state.View, by *Caller, q policy.Question) string

	policies  state.Cache[state.Key, engine.Revision, *policy.Policy]
	acls      state.Cache[state.Key, engine.Revision, cachedACL]
	templated state.Cache[string, engine.Revision, []string]
}

// cachedACL has the policies that it was made of, so that it outlasts writes of other policies.
type cachedACL struct {
	acl      *policy.ACL
	policies []*policy.Policy
}

// Keep forgets what belongs to namespaces that are not open.
func (s *Policies) Keep(open func(namespace string) bool) {
	s.policies.Keep(open)
	s.acls.Keep(open)
	s.templated.Keep(open)
}

// policy returns a parsed policy, nil when there is none of this name.
func (s *Policies) policy(v *state.View, name string) (*policy.Policy, error) {
	path := PoliciesPrefix + name
	at := engine.Revision{Epoch: v.Revision().Epoch, Index: v.RevisionOf(path)}
	if at.Index == 0 && name != Default {
		return nil, nil
	}
	if p, ok := s.policies.Get(v.Key(path), at); ok {
		return p, nil
	}
	record := &peerv1.PolicyRecord{Text: DefaultText}
	if at.Index != 0 {
		var err error
		if record, err = state.Read(v.Begin(false), path, new(peerv1.PolicyRecord)); err != nil {
			return nil, err
		}
	}
	p, err := policy.Parse(name, []byte(record.Text))
	if err != nil {
		return nil, err
	}
	if record.Imported {
		p.MarkImported()
	}
	if record.AsInVault {
		p.MarkAsInVault()
	}
	if record.Additive {
		p.MarkAdditive()
	}
	if teams.IsRole(v, name) { // a role's policy is created and deleted with its environment
		p.MarkRole()
	}
	s.policies.Put(v.Key(path), at, p)
	return p, nil
}

// Parsed returns the policies of some names. One that does not exist permits nothing, and forbids
// nothing.
func (s *Policies) Parsed(v *state.View, names []string) (all []*policy.Policy, err error) {
	for _, name := range names {
		p, err := s.policy(v, name)
		if err != nil {
			return nil, err
		}
		if p != nil {
			all = append(all, p)
		}
	}
	return all, nil
}

// All returns the stored policies of a namespace.
func (s *Policies) All(v *state.View) ([]*policy.Policy, error) {
	var names []string
	for path := range v.Scan(PoliciesPrefix, "") {
		names = append(names, path[len(PoliciesPrefix):])
	}
	return s.Parsed(v, names)
}

// WithControlGroups returns an ACL for each policy of a namespace that has a control group.
func (s *Policies) WithControlGroups(v *state.View) (all []*policy.ACL, _ error) {
	policies, err := s.All(v)
	for _, p := range policies {
		if slices.ContainsFunc(p.Rules, (*policy.Rule).Controlled) {
			all = append(all, policy.New([]*policy.Policy{p}, nil))
		}
	}
	return all, err
}

const (
	// maxRules bounds what an identity costs each node that it calls: 500 bytes a rule, and 5 us at
	// the first call after each change.
	maxRules = 20_000
	// MaxRulesWithin bounds the policies of a namespace.
	MaxRulesWithin = 100_000
)

func countRules(policies []*policy.Policy) (n int) {
	for _, p := range policies {
		n += len(p.Rules)
	}
	return n
}

// RulesWithin counts the rules of all policies in a namespace but one. Those that format 1 has
// stored count once they are written again.
func RulesWithin(v *state.View, but string) int {
	if x := v.Index(PoliciesPrefix + but); x != nil {
		return v.Rules() - int(x.Version)
	}
	return v.Rules()
}

// ACL makes one of the policies of an identity, its entity and groups and, if there is one, of a
// policy of its own. Identities with the same policies share the ACL, unless templates make it say
// something else for each.
func (s *Policies) ACL(v *state.View, id *Caller, own *policy.Policy) (*policy.ACL, error) {
	if slices.Contains(id.Policies, Root) {
		return policy.Root(), nil
	}
	kept, err := s.aclOf(v, id, id.AllPolicies(), own)
	lost := slices.Concat(id.Withdrawn, id.ExcludedRoles())
	if err != nil || len(lost) == 0 || slices.Contains(lost, Root) {
		return kept, err
	}
	former, err := s.aclOf(v, id, Sorted(append(lost, id.AllPolicies()...)), own)
	if err != nil {
		return nil, err
	}
	return kept.Within(former), nil
}

func (s *Policies) aclOf(v *state.View, id *Caller, names []string, own *policy.Policy) (*policy.ACL, error) {
	at := engine.Revision{Epoch: v.Revision().Epoch, Index: v.Marks()[state.Policies]}
	shared := v.Key(strings.Join(names, " "))
	cached, isCurrent := s.acls.Get(shared, at)
	if isCurrent && own == nil {
		return cached.acl, nil
	}
	all, err := s.Parsed(v, names)
	if err != nil {
		return nil, err
	}
	if cached.acl != nil && own == nil && slices.Equal(cached.policies, all) {
		s.acls.Put(shared, at, cached)
		return cached.acl, nil
	}
	if n := countRules(all); n > maxRules {
		return nil, fault.New(fault.Denied, "the policies of this identity have %d rules in total, and the limit is %d; assign fewer policies", n, maxRules)
	}
	templated := own != nil || slices.ContainsFunc(all, (*policy.Policy).Templated)
	if own != nil {
		all = append(all, own)
	}
	var subject *policy.Subject
	if id.Entity != nil {
		subject = id.Entity.Subject
	}
	acl := policy.New(all, subject)
	for _, name := range names {
		if !slices.ContainsFunc(all, func(p *policy.Policy) bool { return p.Name == name }) {
			acl.Absent = append(acl.Absent, name)
		}
	}
	if !templated {
		s.acls.Put(shared, at, cachedACL{acl, all})
	}
	return acl, nil
}

// OfGrants writes the grants of a certificate as the policy that they stand for.
func OfGrants(grants []*conclavev1.Grant) (*policy.Policy, error) {
	if len(grants) == 0 {
		return nil, nil
	}
	var text strings.Builder
	for _, g := range grants {
		var words []string
		for _, capability := range g.Capabilities {
			if capability == string(engine.Write) {
				words = append(words, `"create", "update"`)
			} else {
				words = append(words, fmt.Sprintf("%q", capability))
			}
		}
		if strings.HasPrefix(g.Path, "sys/") {
			words = append(words, `"sudo"`)
		}
		fmt.Fprintf(&text, "path %q { capabilities = [%s] }\n", g.Path, strings.Join(words, ", "))
	}
	return policy.Parse("certificate", []byte(text.String()))
}

// CapabilityOf returns the capability that a verb needs.
func CapabilityOf(verb engine.Verb) policy.Capability {
	switch verb {
	case engine.Read:
		return policy.Read
	case engine.List:
		return policy.List
	case engine.Scan:
		return policy.Scan
	case engine.Patch:
		return policy.Patch
	case engine.Delete:
		return policy.Delete
	}
	return policy.Update
}

// VerbOf returns the verb of the calls that need a capability, "" if there are none.
func VerbOf(c policy.Capability) engine.Verb {
	if c == policy.Create {
		return engine.Write
	}
	for _, v := range []engine.Verb{engine.Read, engine.List, engine.Scan, engine.Write, engine.Patch, engine.Delete} {
		if CapabilityOf(v) == c {
			return v
		}
	}
	return ""
}

// CheckPolicies checks the names of policies that somebody gets.
func CheckPolicies(names []string) error {
	if err := engine.CheckPolicyCount(names); err != nil {
		return err
	}
	for _, name := range names {
		if err := policy.CheckName(name); err != nil && name != Root {
			return fault.New(fault.Invalid, "a policy name must have at most 128 lowercase letters, digits and - _ . : @ /, and start with a letter, digit or underscore")
		}
	}
	return nil
}
