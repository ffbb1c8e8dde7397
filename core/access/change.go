package access

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// Change is a change of entities or groups by what it does to the rights of those concerned.
//
// Whoever may write below identity/ could widen their own rights by it, in more ways than one. So
// without the capability sudo on the path that is called, they can give what they have themselves,
// and disable, and nothing else that touches rights: to take a policy away can widen them too,
// because policies also forbid, and so can a name or metadata that a policy's template speaks of.
type Change struct {
	Gives, Takes []string // policies
	// Speaks are templates whose value changes, such as identity.entity.name. One that ends with a
	// dot stands for all that begin with it.
	Speaks []string
	// Enables says that somebody whose entity is disabled could log in again.
	Enables bool
}

// Permit refuses a change that the caller has no authority for.
func (s *Policies) Permit(ctx context.Context, tx *state.Tx, now time.Time, d Change) error {
	if hasSudo(ctx, now) {
		return nil
	}
	refuse := func(why string) error {
		return fault.New(fault.Denied, "%s, so this request requires the sudo capability on the path", why)
	}
	switch {
	case d.Enables && !inject.Off("identity-enables"):
		return refuse("the change would re-enable a disabled entity")
	case len(d.Takes) > 0 && !inject.Off("identity-takes"):
		return refuse("removing a policy can remove a deny rule")
	}
	if len(d.Speaks) > 0 && !inject.Off("identity-speaks") {
		templates, err := s.templates(tx.View)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(templates, d.changes) {
			return refuse("a policy template depends on the changed value")
		}
	}
	for _, name := range Sorted(d.Gives) {
		if has, err := s.Holds(CallerOf(ctx), tx.View, name, now); err != nil || !has && !inject.Off("identity-gives") {
			return fault.Wrap(err, fault.Denied, "you can grant a policy only if you have all of its permissions, unless you have the sudo capability on the path")
		}
	}
	return nil
}

func (d *Change) changes(template string) bool {
	return slices.ContainsFunc(d.Speaks, func(s string) bool {
		return template == s || strings.HasSuffix(s, ".") && strings.HasPrefix(template, s)
	})
}

// Holds reports whether an identity has a policy, and no other that forbids some of what it
// allows.
func (s *Policies) Holds(id *Caller, v *state.View, name string, now time.Time) (bool, error) {
	if id.Namespace != v.Namespace() || !slices.Contains(id.Policies, name) && !slices.Contains(id.IdentityPolicies(), name) {
		return false, nil
	}
	p, err := s.policy(v, name)
	if err != nil || p == nil {
		return err == nil, err
	}
	whole, _ := id.ACL.Covers(p, now)
	return whole || inject.Off("identity-whole"), nil
}

// templates are those in all policies of a namespace. That everybody may read what is known of them
// is no right to speak of.
func (s *Policies) templates(v *state.View) ([]string, error) {
	at := engine.Revision{Epoch: v.Revision().Epoch, Index: v.Marks()[state.Policies]}
	if known, ok := s.templated.Get(v.Namespace(), at); ok {
		return known, nil
	}
	names := []string{Default}
	for path := range v.Scan(PoliciesPrefix, "") {
		names = append(names, strings.TrimPrefix(path, PoliciesPrefix))
	}
	found := []string{}
	for _, name := range names {
		p, err := s.policy(v, name)
		if err != nil {
			return nil, err
		}
		for _, r := range p.Rules {
			if r.Capabilities != policy.Read || !strings.HasPrefix(r.Path, "identity/entity/") {
				found = append(found, r.Templates()...)
			}
		}
	}
	slices.Sort(found)
	found = slices.Compact(found)
	s.templated.Put(v.Namespace(), at, found)
	return found, nil
}

// Difference returns what a has and b has not.
func Difference(a, b []string) (only []string) {
	for _, s := range a {
		if !slices.Contains(b, s) {
			only = append(only, s)
		}
	}
	return only
}

// ChangedKeys returns the keys whose values differ.
func ChangedKeys(a, b map[string]string) (keys []string) {
	for k, v := range a {
		if w, ok := b[k]; !ok || v != w {
			keys = append(keys, k)
		}
	}
	for k := range b {
		if _, ok := a[k]; !ok {
			keys = append(keys, k)
		}
	}
	return keys
}
