package breakglass

import (
	"cmp"
	"iter"
	"maps"
	"net/netip"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

// findCredentials finds the tokens and certificates of a scope.
func (f *search) findCredentials(in *space) error {
	if !f.scope.NamesCallers() && !f.scope.Whole() {
		return nil
	}
	for _, id := range slices.Concat(f.scope.Tokens, f.scope.Certificates, f.scope.Readers) {
		// What they have read counts although they may have ended.
		f.ids[id] = f.ids[id] || f.scope.HasCaller(f.root, &cutoff.Who{ID: id, Serial: id})
	}
	verified := state.VerifiedTime(f.root, f.now) // what only seems expired returns with correct clocks
	for kind, prefix := range map[string]string{kindCertificate: access.CertificatesPrefix, kindToken: token.Prefix} {
		for r := range in.Sweep(prefix) {
			hit, err := f.isSelected(in, r.Path, r.Index, r.Decode)
			if hit {
				f.selected[in.Key(r.Path)] = true
			}
			if err == nil && hit && access.Lives(r.Index, verified) {
				err = f.addCredential(in, kind, r.Path)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (f *search) addCredential(in *space, kind, record string) error {
	c, err := f.Tokens.Caller(in.View, record)
	if fault.Is(err, fault.Denied) { // it has too many rules to be used, and must not stop the order
		c, err = &access.Caller{Identity: audit.Identity{ID: path.Base(record)}}, nil
	}
	if err != nil {
		return err
	}
	f.ids[c.ID] = true
	f.noteCredential(c)
	if c.ACL != nil {
		f.rights[c.ACL] = in
	}
	if f.has(order.Revoke, order.Disable, order.Quarantine) {
		f.add(in, kind, record, c.ID, c.Name)
	}
	if kind == kindCertificate {
		f.receivers = append(f.receivers, c)
		return nil
	}
	if c.Entity == nil {
		return f.takeLogin(in, c.ID, c.Name, "")
	}
	f.receivers = append(f.receivers, c)
	return f.takeLogin(in, c.ID, c.Name, c.Entity.ID)
}

// decoder decodes at least some fields of a credential's record.
type decoder func(proto.Message, state.Fields) error

// isSelected reports whether a credential is selected, or one that it was made with.
func (f *search) isSelected(in *space, record string, x *engine.Index, decode decoder) (bool, error) {
	who, err := f.whoHas(in, record, x, decode)
	if err != nil {
		return false, err
	}
	if hit := f.table.Selects(f.root, f.scope, &who); hit || access.IsCertificate(record) || token.IndexOf(x).Parent == "" {
		return hit, nil
	}
	home, parent := access.Parent(in.View, token.IndexOf(x).Parent)
	hit, known := f.selected[home.Key(parent)]
	if known || home.Index(parent) == nil {
		return hit, nil
	}
	hit, err = f.isSelected(&space{View: home}, parent, home.Index(parent), func(m proto.Message, _ state.Fields) error {
		proto.Reset(m)
		_, err := state.Read(home.Begin(false), parent, m)
		return err
	})
	f.selected[home.Key(parent)] = hit
	return hit, err
}

// whoRecords are what whoHas decodes into, one credential after the other.
type whoRecords struct {
	certificate                    conclavev1.Certificate
	token                          peerv1.TokenRecord
	certificateFields, tokenFields state.Fields
}

func newWhoRecords() *whoRecords {
	w := new(whoRecords)
	w.certificateFields, w.tokenFields = state.FieldsOf(&w.certificate, "name", "entity_id"), state.FieldsOf(&w.token, "address", "entity_id", "login")
	return w
}

// whoHas is cutoff.WhoIs for a record, which it opens only if the scope asks for what is in it.
func (f *search) whoHas(in *space, record string, x *engine.Index, decode decoder) (cutoff.Who, error) {
	who := cutoff.Who{Namespace: in.Namespace()}
	if access.IsCertificate(record) {
		who.ID, who.Serial = access.FirstSerial(record, nil), access.FirstSerial(record, x)
		if f.scope.Certificate == "" && f.scope.Canary == "" && !f.scope.NamesIdentities() {
			return who, nil
		}
		c := &f.who.certificate
		err := decode(c, f.who.certificateFields)
		if who.Certificate = c.Name; err == nil && c.EntityId != "" {
			who.Entity, err = f.entity(in.View, c.EntityId, new(peerv1.LoginRecord))
		}
		return who, err
	}
	who.ID, who.Origin = token.AccessorOf(record), token.IndexOf(x).Origin
	if !f.scope.NamesIdentities() && f.scope.Network == "" {
		return who, nil
	}
	r := &f.who.token
	err := decode(r, f.who.tokenFields)
	if who.Created, _ = netip.AddrFromSlice(r.Address); err == nil && r.EntityId != "" && f.scope.NamesIdentities() {
		who.Entity, err = f.entity(in.View, r.EntityId, cmp.Or(r.Login, new(peerv1.LoginRecord)))
	}
	return who, err
}

// entity is one with the groups of a login, or without a login with those that it has had lately.
func (f *search) entity(v *state.View, id string, login *peerv1.LoginRecord) (*access.Entity, error) {
	key, find := id, f.Identities.Find
	if login != nil {
		key += "\n" + login.Accessor + "\n" + strings.Join(login.Groups, "\n")
		find = func(tx *state.Tx, id string) (*identity.Entity, error) { return f.Identities.FindFor(tx, id, login) }
	}
	if e, known := f.entities[key]; known {
		return e, nil
	}
	e, err := find(v.Begin(false), id)
	f.entities[key] = e.Access()
	return f.entities[key], err
}

func (f *search) findEntities(in *space) error {
	if !f.scope.NamesIdentities() && !f.scope.Whole() || !f.scope.Covers(in.View) {
		return nil
	}
	for record := range in.Scan(identity.EntitiesPrefix, "") {
		e, err := f.entity(in.View, path.Base(record), nil)
		if err != nil {
			return err
		}
		if e == nil || !f.scope.HasCaller(f.root, &cutoff.Who{Namespace: in.Namespace(), Entity: e}) {
			continue
		}
		if f.has(order.Revoke, order.Disable, order.Quarantine) {
			f.addEntity(in, e)
		}
		f.noteEntity(e)
		if f.ids[e.ID] = true; f.scope.Whole() {
			continue
		}
		f.receivers = append(f.receivers, &access.Caller{Entity: e})
		if err := f.addLogins(in, e); err != nil {
			return err
		}
	}
	return nil
}

// addEntity prefers a login to a name that was generated from the ID.
func (f *search) addEntity(in *space, e *access.Entity) {
	name := e.Subject.Entity.Name
	if name == "entity_"+e.ID {
		tx := in.Begin(false)
		if stored, _ := f.Identities.Find(tx, e.ID); stored != nil { // it was read a moment ago
			name = people.Directory{Mounts: f.Mounts, Identities: f.Identities}.NameOf(tx, f.now, stored)
		}
	}
	f.add(in, kindEntity, identity.EntitiesPrefix+e.ID, e.ID, name)
}

// addLogins adds what an entity gets by the roles that it has logged in by. Its tokens may all have
// expired by now.
func (f *search) addLogins(in *space, e *access.Entity) error {
	for m, role := range f.rolesOf(in, e) {
		if err := f.addRole(in, m, role, e); err != nil {
			return err
		}
	}
	return f.addRights(in, &access.Caller{Entity: e})
}

// rolesOf yields the roles or users that an entity has logged in with. The entity can be nil.
func (f *search) rolesOf(in *space, e *access.Entity) iter.Seq2[*mount.Mount, string] {
	return func(yield func(*mount.Mount, string) bool) {
		if e == nil {
			return
		}
		for _, alias := range e.Subject.Aliases {
			_, m := f.Mounts.ByAccessor(in.View, alias.Mount)
			if m == nil || m.Engine.Auth.Roles == nil {
				continue
			}
			if roles := m.Engine.Auth.Roles; !yield(m, roles.Prefix+cmp.Or(alias.Metadata[roles.Metadata], alias.Name)) {
				return
			}
		}
	}
}

func (f *search) addRights(in *space, c *access.Caller) error {
	acl, err := f.Policies.ACL(in.View, c, nil)
	if fault.Is(err, fault.Denied) { // too many rules to be used
		return nil
	}
	f.rights[acl] = in
	return err
}

func (f *search) findRoles(in *space) error {
	selects := func(origin string) bool {
		return f.scope.HasCaller(f.root, &cutoff.Who{Namespace: in.Namespace(), Origin: origin})
	}
	for _, at := range slices.Sorted(maps.Keys(in.mounts)) {
		m, closes := in.mounts[at], f.has(order.Disable, order.Quarantine)
		forAll := m.Secrets() && !f.scope.NamesCallers() && !f.scope.NamesLabels() && f.scope.Kind == "" && f.scope.HasPlace(in.View, m.Prefix, "")
		if closes && (m.Method && selects(m.Prefix) || forAll && !f.scope.NamesIssued()) {
			f.add(in, kindMount, m.Prefix, at, m.Engine.Type)
		} else if closes && forAll && m.Authority() != nil {
			f.addIssuingRoles(in, m, at)
		}
		if m.Engine.Auth.Roles == nil {
			continue
		}
		for role := range in.Begin(false).Below(m.Prefix).Scan(m.Engine.Auth.Roles.Prefix, "") {
			if !selects(m.Prefix + role) {
				continue
			}
			if closes {
				f.add(in, kindRole, m.Prefix+role, at+"/"+role, "")
			}
			if err := f.addRole(in, m, role, nil); err != nil {
				return err
			}
		}
	}
	return nil
}

// addIssuingRoles adds the roles that stop issuing. The terms serial, name and issuer block none.
func (f *search) addIssuingRoles(in *space, m *mount.Mount, at string) {
	if f.scope.Serial != "" || f.scope.Name != "" || len(f.scope.Issuers) > 0 {
		return
	}
	for role := range in.Begin(false).Below(m.Prefix).Scan(m.Engine.Credentials.RolePrefix, "") {
		if f.scope.HasIssuingRole(m.Prefix, strings.TrimPrefix(role, m.Engine.Credentials.RolePrefix)) {
			f.add(in, kindRole, m.Prefix+role, at+"/"+role, "")
		}
	}
}

// addRole adds the rights that a role gives, and its secret ids.
func (f *search) addRole(in *space, m *mount.Mount, role string, e *access.Entity) error {
	if in.RevisionOf(m.Prefix+role) == 0 {
		return nil
	}
	tx := in.Begin(false).Below(m.Prefix)
	login, err := m.Engine.Auth.Terms(tx, role)
	if err == nil {
		err = f.addRights(in, &access.Caller{Policies: append(access.Lower(login.Policies), access.Default), Entity: e})
	}
	if err != nil || m.Engine.Auth.Roles.Proofs == nil || !f.has(order.Revoke) || f.selected[in.Key(m.Prefix+role)] {
		return err
	}
	f.selected[in.Key(m.Prefix+role)] = true
	proofs, err := m.Engine.Auth.Roles.Proofs(tx, role)
	for _, record := range proofs {
		f.add(in, kindSecretID, m.Prefix+record, path.Base(record), f.Mounts.PathOf(in.View, m.Prefix)+"/"+role)
	}
	return err
}
