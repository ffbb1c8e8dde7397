package machine

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/govern/effective"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// The kinds of offenders.
const (
	Root         = "root"
	NeverExpires = "never-expires"
	Shared       = "shared"
)

// Offender is a credential that no service should use.
type Offender struct {
	Identity, Namespace, Kind string
	// Detail continues a sentence that begins with the identity. Fix is a command for its
	// namespace.
	Detail, Fix string
}

// Report is the result of Check.
type Report struct {
	// Total counts the roles, tokens and certificates of services, and all offenders.
	Total int
	// Offenders have different identities.
	Offenders []Offender
	// ServiceTokens name the valid tokens of apps.
	ServiceTokens []string
}

// Check finds the offenders in a graph.
func (s *Store) Check(g *effective.Graph, seen *Seen) (*Report, error) {
	all := map[[2]string]*Offender{} // by namespace and identity
	for _, p := range g.Principals {
		if o := tooPowerful(p); o != nil || !p.Person && !p.IsEntity() { // its role is counted
			all[[2]string{p.Namespace, p.Identity}] = o
		}
	}
	for _, in := range g.Spaces {
		for path, networks := range seen.sharedIn(in.View, g.Now) {
			o, err := s.describeShared(g, in.View, path)
			if err != nil {
				return nil, err
			}
			if o != nil {
				o.Kind, o.Detail = Shared, "was used from "+networks
				key := [2]string{in.Name(), o.Identity}
				all[key] = cmp.Or(all[key], o)
			}
		}
	}
	r := &Report{Total: len(all)}
	for _, in := range g.Spaces {
		for record, role := range token.FromRoles(in.View, g.Now, "app.") {
			if c, err := s.Tokens.Caller(in.View, record); err == nil && c.Stands(in.View, g.Now) {
				r.ServiceTokens = append(r.ServiceTokens, c.Name+" of "+path.Join(in.Name(), role))
			}
		}
	}
	slices.Sort(r.ServiceTokens)
	for key, o := range all {
		if o != nil {
			o.Namespace, o.Identity = key[0], key[1]
			r.Offenders = append(r.Offenders, *o)
		}
	}
	slices.SortFunc(r.Offenders, func(a, b Offender) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Identity, b.Identity))
	})
	return r, nil
}

const revokeToken = "conclave token revoke "

// tooPowerful reports every root token, because nothing tells whether a person or a service holds
// it.
func tooPowerful(p *effective.Principal) *Offender {
	switch t := p.Caller.Token; {
	case t == nil:
	case p.Caller.IsRoot():
		return &Offender{Kind: Root, Detail: "is a root token", Fix: revokeToken + p.Caller.ID}
	case token.IsHandMade(t) && t.PeriodSeconds > 0 && t.ExplicitMaxTtl == 0 && t.Renewable:
		return &Offender{Kind: NeverExpires, Detail: "can be renewed forever", Fix: revokeToken + p.Caller.ID}
	}
	return nil
}

// sharedIn returns the networks of the shared credentials of a namespace, by credential.path.
func (seen *Seen) sharedIn(v *state.View, now time.Time) map[string]string {
	all := map[string]string{}
	for path, x := range v.Scan(prefix, "") {
		if access.Lives(x, now) {
			all[path] = x.Description
		}
	}
	for c, u := range seen.shared {
		if c.namespace == v.Namespace() {
			all[c.path()] = u.index().Description
		}
	}
	return all
}

// describeShared returns nil for a credential that has ended, and for that of a person, who may
// travel.
func (s *Store) describeShared(g *effective.Graph, v *state.View, path string) (*Offender, error) {
	certificate, record, _ := strings.Cut(path[len(prefix):], "/")
	if !access.Lives(v.Index(record), g.Now) {
		return nil, nil
	}
	if id, name, _ := strings.Cut(record, "/"); id != "core" {
		method := s.Mounts.PathOf(v, id+"/")
		switch {
		case method == "":
			return nil, nil
		case strings.Trim(certificate, "0") == "":
			return describeProof(v, s.Mounts.ByPrefix(v, id+"/"), method, name)
		}
		role := method + "/" + name
		return &Offender{Identity: role + " (certificate " + certificate + ")", Fix: "conclave read " + advice.Quote(role)}, nil
	}
	c, err := s.Tokens.Caller(v, record)
	switch {
	case err != nil || !c.Stands(v, g.Now) || !token.IsService(v, c):
		return nil, err
	case c.Token == nil:
		return &Offender{Identity: "certificate:" + c.Name, Fix: "conclave operator cert revoke " + advice.Quote(c.ID)}, nil
	}
	return &Offender{Identity: "token:" + c.ID, Fix: revokeToken + c.ID}, nil
}

func describeProof(v *state.View, m *mount.Mount, method, proof string) (*Offender, error) {
	tx, accessor := v.Begin(false).Below(m.Prefix), proof[strings.LastIndexByte(proof, '/')+1:]
	for role := range tx.Scan(m.Engine.Auth.Roles.Prefix, "") {
		proofs, err := m.Engine.Auth.Roles.Proofs(tx, role)
		if err != nil {
			return nil, err
		}
		if slices.Contains(proofs, proof) {
			return &Offender{
				Identity: fmt.Sprintf("%s/%s (SecretID %s)", method, role, accessor),
				Fix:      fmt.Sprintf("conclave write %s/%s/secret-id-accessor/destroy secret_id_accessor=%s", advice.Quote(method), advice.Quote(role), advice.Quote(accessor)),
			}, nil
		}
	}
	return nil, nil
}
