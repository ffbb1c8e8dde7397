package mfa

import (
	"cmp"
	"context"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/otp"
)

// enrollmentRoutes must come before methodRoutes, whose patterns match the same paths.
func (s *Store) enrollmentRoutes() []engine.Route {
	self := engine.Handle(engine.Write, "mfa/method/totp/self-enroll", "generate a TOTP secret during a login", s.selfEnroll).
		Disclosing("Returns the secret of a new MFA enrollment.")
	self.Anonymous = true
	missing := engine.Vault{Missing: engine.BadRequest}
	return []engine.Route{
		engine.Handle(engine.Write, "mfa/method/totp/generate", "generate a TOTP secret for the caller's entity", s.generateOwn).InVault(missing).
			Disclosing("Returns the secret of a new MFA enrollment."),
		engine.Handle(engine.Write, "mfa/method/totp/admin-generate", "generate a TOTP secret for an entity", s.generate).InVault(missing).
			Disclosing("Returns the secret of a new MFA enrollment."),
		engine.Handle(engine.Write, "mfa/method/totp/admin-destroy", "delete the TOTP secret of an entity", s.destroy).Freeing().InVault(missing),
		self,
	}
}

func enrollmentPath(entity, method string) string { return enrollmentsPrefix + entity + "/" + method }

// findEnrollment returns the path of an entity's enrollment, or "". The commit depends on the
// result.
func findEnrollment(tx *state.Tx, e *identity.Entity, method string) string {
	tx.Guard(enrollmentPath(e.ID, method))
	for _, id := range idsOf(e) {
		if path := enrollmentPath(id, method); tx.View.Index(path) != nil {
			return path
		}
	}
	return ""
}

func newEnrollment(call *engine.Call, m *conclavev1.MFAMethod) *peerv1.MFAEnrollment {
	return &peerv1.MFAEnrollment{Secret: call.RandomBytes(int(m.KeySize)), Algorithm: m.Algorithm, Digits: m.Digits, Period: int64(m.Period)}
}

func keyOf(m *conclavev1.MFAMethod, e *peerv1.MFAEnrollment) otp.Key {
	return otp.Key{Secret: e.Secret, Algorithm: e.Algorithm, Digits: e.Digits, Period: e.Period, Skew: m.GetSkew()}
}

func describeEnrollment(m *conclavev1.MFAMethod, e *peerv1.MFAEnrollment, account string) (out *conclavev1.TOTPEnrollment, err error) {
	out = &conclavev1.TOTPEnrollment{Url: new(keyOf(m, e).URL(m.Issuer, account)), Barcode: new("")}
	if m.GetQrSize() > 0 {
		*out.Barcode, err = otp.QRCode(*out.Url, m.GetQrSize())
	}
	return out, err
}

// accountName is what an authenticator app shows. A generated entity name means nothing to the
// user.
func accountName(e *identity.Entity) string {
	if e.Name == "entity_"+e.ID && len(e.Aliases) > 0 {
		return e.Aliases[0].Name
	}
	return e.Name
}

func (s *Store) resolve(tx *state.Tx, in *conclavev1.MFAEntityRequest) (*conclavev1.MFAMethod, *identity.Entity, error) {
	all, err := loadSettings(tx)
	if err != nil {
		return nil, nil, err
	}
	m := all.method(in.MethodId)
	if m == nil {
		return nil, nil, errNoMethod
	}
	e, err := s.Identities.Find(tx, in.EntityId)
	if e == nil {
		return nil, nil, cmp.Or(err, identity.ErrNoEntity)
	}
	return m, e, err
}

func (s *Store) generateOwn(ctx context.Context, call *engine.Call, in *conclavev1.MFAMethodID) (*conclavev1.TOTPEnrollment, error) {
	own := access.CallerOf(ctx).Entity
	if own == nil {
		return nil, fault.New(fault.Precondition, "the caller has no entity; log in with an auth method, or use admin-generate")
	}
	return s.generate(ctx, call, &conclavev1.MFAEntityRequest{MethodId: in.MethodId, EntityId: own.ID})
}

// generate never replaces a secret, so that a stolen token cannot take over a second factor.
func (s *Store) generate(_ context.Context, call *engine.Call, in *conclavev1.MFAEntityRequest) (*conclavev1.TOTPEnrollment, error) {
	tx := state.Whole(call.Tx)
	m, e, err := s.resolve(tx, in)
	if err != nil {
		return nil, err
	}
	if findEnrollment(tx, e, m.Id) != "" {
		call.Warn("The entity already has a secret for this MFA method; an operator can delete it at identity/mfa/method/totp/admin-destroy")
		return new(conclavev1.TOTPEnrollment), nil
	}
	enrollment := newEnrollment(call, m)
	if err := state.Write(tx, enrollmentPath(e.ID, m.Id), enrollment, 0); err != nil {
		return nil, err
	}
	return describeEnrollment(m, enrollment, accountName(e))
}

func (s *Store) destroy(_ context.Context, call *engine.Call, in *conclavev1.MFAEntityRequest) (*conclavev1.Nothing, error) {
	tx := state.Whole(call.Tx)
	m, e, err := s.resolve(tx, in)
	if err != nil {
		return nil, err
	}
	if findEnrollment(tx, e, m.Id) == "" {
		call.Warn("The entity has no secret for this MFA method")
	}
	for _, id := range idsOf(e) {
		tx.Delete(enrollmentPath(id, m.Id))
		tx.Delete(pendingPrefix + id) // a login that began earlier must not be able to enroll
	}
	return new(conclavev1.Nothing), nil
}

// orphanedEnrollments finds the secrets of deleted entities and methods, whose IDs are never
// reused.
func orphanedEnrollments(v *state.View, _ time.Time) (found []string) {
	all, err := loadSettings(v.Begin(false))
	if err != nil || v.Index(SettingsPath) == nil {
		return nil
	}
	for path := range v.Scan(enrollmentsPrefix, "") {
		if entity, method, _ := strings.Cut(path[len(enrollmentsPrefix):], "/"); all.Methods[method] == nil || !identity.Exists(v, entity) {
			found = append(found, path)
		}
	}
	return found
}
