package app

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// defaultID names, in paths, the identity that the app's own fields describe. Its stored ID is
// empty.
const defaultID = "default"

func (r *request) identityID() string {
	if r.named == defaultID {
		return ""
	}
	return r.named
}

// identityIn returns the part of an app's record that has an identity, or nil.
func identityIn(record *peerv1.AppRecord, id string) *peerv1.AppRecord {
	if id == "" && record.App.GetIdentity() != "" {
		return record
	}
	for _, x := range record.Further {
		if x.App.IdentityId == id {
			return x
		}
	}
	return nil
}

// loadByRole loads the app that has the role at a path, and returns that identity's part of its
// record, or nil.
func (r *request) loadByRole(role string) (*peerv1.AppRecord, error) {
	parts := strings.Split(path.Base(role), ".")
	if len(parts) < 4 {
		return nil, nil
	}
	if err := r.load(path.Join(parts[1:4]...)); err != nil {
		return nil, err
	}
	stored := identityIn(r.record, strings.Join(parts[4:], "."))
	if stored == nil || rolePath(stored.App) != role {
		return nil, nil
	}
	return stored, nil
}

// selected returns the app or identity in the request's path, or nil.
func (r *request) selected() *conclavev1.App {
	if r.named == "" {
		return r.record.App
	}
	return identityIn(r.record, r.identityID()).GetApp()
}

// previous returns the stored identity that a replaces, or nil.
func (r *request) previous(a *conclavev1.App) *conclavev1.App {
	return identityIn(r.record, a.IdentityId).GetApp()
}

func (r *request) identities() (all []*conclavev1.App) {
	if r.record.App.Identity != "" {
		all = append(all, r.record.App)
	}
	for _, x := range r.record.Further {
		all = append(all, x.App)
	}
	return all
}

func (r *request) setIdentity(next *peerv1.AppRecord) {
	if next.App.IdentityId == "" {
		r.record.App, r.record.RoleDigest = next.App, next.RoleDigest
		return
	}
	r.dropFurther(next.App.IdentityId)
	r.record.Further = append(r.record.Further, next)
	slices.SortFunc(r.record.Further, func(a, b *peerv1.AppRecord) int { return cmp.Compare(a.App.IdentityId, b.App.IdentityId) })
}

func (r *request) dropFurther(id string) {
	r.record.Further = slices.DeleteFunc(r.record.Further, func(x *peerv1.AppRecord) bool { return x.App.IdentityId == id })
}

// enrolledAs marks the certificates and enrollment tokens of an identity.
func enrolledAs(a *conclavev1.App) string { return strings.TrimSuffix(idOf(a)+"/"+a.IdentityId, "/") }

// commandOf is the command that writes an identity.
func commandOf(a *conclavev1.App) string {
	if a.IdentityId == "" {
		return advice.ForApp(idOf(a)).Command("app create")
	}
	return advice.ForApp(idOf(a)).Command("app identity add") + " --id " + advice.Quote(a.IdentityId)
}

func (s *Store) listIdentities(ctx context.Context, call *engine.Call, _ *conclavev1.AppRequest) (*conclavev1.AppIdentities, error) {
	r, err := s.find(ctx, call, false)
	if err != nil {
		return nil, err
	}
	all := r.identities()
	for _, a := range all {
		a.IdentityId, a.FurtherIdentities = IdentityID(a), nil
	}
	return &conclavev1.AppIdentities{Identities: all}, nil
}

func (s *Store) removeIdentity(ctx context.Context, call *engine.Call, in *conclavev1.RemoveAppRequest) (*conclavev1.AppDetails, error) {
	r, err := s.find(ctx, call, in.DryRun)
	if err != nil {
		return nil, err
	}
	a := r.selected()
	if err := r.revokeIdentity(a); err != nil {
		return nil, err
	}
	if !in.DryRun {
		r.auditChanges(policiesOf(a))
	}
	call.Narrate("removed the machine login %s of %s", IdentityID(a), titleOf(r.id))
	return &conclavev1.AppDetails{App: a, Changes: r.changes}, r.saveWithout(a)
}

func (r *request) saveWithout(a *conclavev1.App) error {
	if r.dropFurther(a.IdentityId); a.IdentityId == "" {
		rest, err := newApp(r.id, a.Mount)
		if err != nil {
			return err
		}
		rest.Created, rest.CreatedBy, rest.Turns = a.Created, a.CreatedBy, a.Turns
		r.setIdentity(&peerv1.AppRecord{App: rest})
	}
	return r.save()
}

// IdentityOf returns the identity of the app OWNER/NAME/ENVIRONMENT as which a caller has
// authenticated, or nil. The app's policy alone does not make a caller one of them.
func IdentityOf(tx *state.Tx, mounts *mount.Router, id string, caller *access.Caller) (*conclavev1.App, error) {
	record, err := state.Read(tx, Prefix+id, new(peerv1.AppRecord))
	if err != nil || record.App == nil || caller.Namespace != tx.View.Namespace() || !slices.Contains(caller.Policies, policyName(record.App)) {
		return nil, err
	}
	cert, origin := new(conclavev1.Certificate), caller.Origin
	if access.IsCertificate(caller.Record) {
		cert, err = state.Read(tx, caller.Record, cert)
	} else if caller.Token == nil {
		origin = caller.Certifier
	}
	r := &request{Store: &Store{mounts: mounts}, tx: tx, record: record}
	for _, a := range r.identities() {
		if a.Identity == certificate {
			if cert.GetApp() == enrolledAs(a) {
				return a, nil
			}
		} else if m, gone := r.method(a); gone == nil && origin == roleRecord(m, a) {
			return a, nil
		}
	}
	return nil, err
}

// HasIdentity reports whether an app exists, and has an identity. The default identity has no ID.
func HasIdentity(tx *state.Tx, app, identityID string) (bool, error) {
	record, err := state.Read(tx, Prefix+app, new(peerv1.AppRecord))
	return err == nil && identityIn(record, identityID) != nil, err
}
