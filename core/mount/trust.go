package mount

import (
	"crypto/x509"
	"maps"
	"slices"

	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// trust implements engine.Trust.
type trust struct{ *Router }

func x509Of(m *Mount) *engine.X509Authority {
	if a := m.Authority(); a != nil {
		return a.X509
	}
	return nil
}

// inner returns a call to another mount on behalf of a call.
func inner(call *engine.Call, m *Mount, tx *state.Tx) *engine.Call {
	other := m.Call(tx, call.Now)
	other.Cache = call.Cache
	return other
}

// Revoked asks the mounts of all open namespaces. Only a mount that has the issuer's key can say
// so, which keeps a tenant from revoking the certificates of others.
func (s trust) Revoked(call *engine.Call, c *x509.Certificate) (bool, error) {
	tx := state.Whole(call.Tx)
	var held error
	for in := range tx.View.Namespaces() {
		table, err := s.Table(in)
		if err != nil {
			return false, err
		}
		for _, m := range table.ByPath {
			a := x509Of(m)
			if a == nil {
				continue
			}
			signed, revoked, err := a.Status(inner(call, m, in.Begin(false)), c)
			if err == nil && signed && !revoked {
				// Only this read is guarded, so that a cached identity expires with the revocation.
				if _, revoked, err = a.Status(inner(call, m, tx.In(in)), c); m.Held(tx.In(in)) {
					held = ErrRevocationsHeld
				}
			}
			if revoked || err != nil {
				return revoked, err
			}
		}
	}
	return false, held
}

// RevokedID believes the mounts of the call's namespace and those above it. Any other mount must
// have the key that the ID is the hash of.
func (s trust) RevokedID(call *engine.Call, id engine.CertificateID) (bool, error) {
	v := state.Whole(call.Tx).View
	for in := range v.Namespaces() {
		table, err := s.Table(in)
		if err != nil {
			return false, err
		}
		for _, m := range table.ByPath {
			a := x509Of(m)
			if a == nil {
				continue
			}
			revoked, ownsID, err := a.StatusByID(inner(call, m, in.Begin(false)), id)
			if err != nil {
				return false, err
			}
			if revoked && (ownsID || v.Inside(in.Namespace())) {
				return true, nil
			}
		}
	}
	return false, nil
}

// Records guards its reads, so that a cached identity expires with a new record.
func (s trust) Records(call *engine.Call, mountType, path string) (all []*engine.Record, _ error) {
	tx := state.Whole(call.Tx)
	table, err := s.Table(tx.View)
	if err != nil {
		return nil, err
	}
	for _, m := range table.ByPath {
		if m.Engine.Type != mountType {
			continue
		}
		r, found, err := tx.Below(m.Prefix).Get(path)
		if err != nil {
			return nil, err
		}
		if found {
			all = append(all, r)
		}
	}
	return all, nil
}

// each visits the mounts of the call's namespace in order.
func (s trust) each(call *engine.Call, visit func(path string, m *Mount, call *engine.Call) error) error {
	v := state.Whole(call.Tx).View
	table, err := s.Table(v)
	if err != nil {
		return err
	}
	for _, path := range slices.Sorted(maps.Keys(table.ByPath)) {
		if err := visit(path, table.ByPath[path], inner(call, table.ByPath[path], v.Begin(false))); err != nil {
			return err
		}
	}
	return nil
}

func (s trust) Satisfying(call *engine.Call, rule *engine.TrustRule) (paths []string, err error) {
	err = s.each(call, func(path string, m *Mount, call *engine.Call) error {
		a := x509Of(m)
		if a == nil {
			return nil
		}
		roles, err := a.Satisfying(call, rule)
		for _, role := range roles {
			paths = append(paths, path+"/roles/"+role)
		}
		return err
	})
	return paths, err
}

func (s trust) Rules(call *engine.Call) (all []*engine.TrustRule, err error) {
	err = s.each(call, func(path string, m *Mount, call *engine.Call) error {
		if m.Engine.Auth.TrustRules == nil {
			return nil
		}
		rules, err := m.Engine.Auth.TrustRules(call)
		for _, rule := range rules {
			rule.Role = path + "/" + rule.Role
		}
		all = append(all, rules...)
		return err
	})
	return all, err
}
