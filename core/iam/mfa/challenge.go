package mfa

import (
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/otp"
)

// Login is a login that has passed its auth method.
type Login struct {
	Mount *mount.Mount
	// Token is prepared, and not issued yet.
	Token *peerv1.TokenRecord
	// CallerID identifies the user in audit records.
	CallerID string
	// Passcodes are the values of the header X-Vault-MFA.
	Passcodes []string
	// CanValidate says that the client understands a response without a token.
	CanValidate bool
}

// challenge is what one login has to satisfy.
type challenge struct {
	settings
	tx       *state.Tx
	entity   *identity.Entity
	required []*conclavev1.MFAEnforcement
	// offered are the unconfirmed self-enrollments of this login, by method ID.
	offered map[string]*peerv1.MFAEnrollment
}

func (s *Store) challengeOf(tx *state.Tx, m *mount.Mount, t *peerv1.TokenRecord) (c challenge, err error) {
	c.tx = tx
	if c.settings, err = loadSettings(tx); err != nil || len(c.Enforcements) == 0 {
		return c, err
	}
	tx.GuardRights() // the groups
	c.entity, err = s.Identities.FindFor(tx, t.EntityId, t.Login)
	if c.required = c.applying(m, c.entity); err == nil && c.entity == nil && len(c.required) > 0 {
		err = fault.New(fault.Denied, "the login enforcement %s requires MFA, but this login has no entity to enroll", c.required[0].Name)
	}
	return c, err
}

// AdmitInline rejects inline authentication for a caller whose login would require MFA.
func (s *Store) AdmitInline(tx *state.Tx, m *mount.Mount, t *peerv1.TokenRecord) error {
	c, err := s.challengeOf(tx, m, t)
	if err == nil && len(c.required) > 0 {
		return fault.New(fault.Denied, "the login enforcement %s requires MFA, which inline authentication cannot supply; use 'conclave login'", c.required[0].Name)
	}
	return err
}

// Challenge returns what sys/mfa/validate needs to complete a login, or nil if the token can be
// issued now. Its error can be a *WrongPasscode.
func (s *Store) Challenge(call *engine.Call, l Login) (*conclavev1.MFARequirement, error) {
	c, err := s.challengeOf(state.Whole(call.Tx), l.Mount, l.Token)
	if err != nil || len(c.required) == 0 {
		return nil, err
	}
	if len(l.Passcodes) > 0 {
		passcodes := map[string]string{}
		for _, header := range l.Passcodes {
			method, passcode, _ := strings.Cut(header, ":")
			passcodes[method] = passcode
		}
		return nil, c.verify(call, passcodes)
	}
	call.Audit("mfa", "required")
	if !l.CanValidate {
		return nil, fault.New(fault.Precondition, "the login enforcement %s requires MFA, which this client does not supply; "+
			"use the current version of 'conclave login'", c.required[0].Name)
	}
	id, err := suspend(call, l)
	if err != nil {
		return nil, err
	}
	call.Warn("This login requires MFA; complete it with a passcode at sys/mfa/validate")
	out := &conclavev1.MFARequirement{MfaRequestId: id}
	for _, e := range c.required {
		out.Constraints = append(out.Constraints, &conclavev1.MFAConstraint{Name: e.Name, Any: c.choices(e)})
		if !slices.ContainsFunc(e.MfaMethodIds, c.enrolled) && !slices.ContainsFunc(e.MfaMethodIds, c.mayEnroll) {
			call.Warn("%s", c.notEnrolled(e))
		}
	}
	return out, nil
}

func (c *challenge) enrolled(method string) bool { return findEnrollment(c.tx, c.entity, method) != "" }

// mayEnroll is false if the new secret could take the place of one that the user has. Otherwise
// the password alone would be enough.
func (c *challenge) mayEnroll(method string) (needed bool) {
	for _, e := range c.Enforcements {
		if slices.Contains(e.MfaMethodIds, method) {
			if slices.ContainsFunc(e.MfaMethodIds, c.enrolled) {
				return false
			}
			needed = needed || slices.Contains(c.required, e)
		}
	}
	return needed && c.Methods[method].GetEnableSelfEnrollment()
}

func (c *challenge) choices(e *conclavev1.MFAEnforcement) []*conclavev1.MFAChoice {
	var usable, others []*conclavev1.MFAChoice
	for _, id := range e.MfaMethodIds {
		choice := &conclavev1.MFAChoice{Id: id, Name: c.Methods[id].GetName(), Type: "totp", UsesPasscode: true, SelfEnrollmentEnabled: c.mayEnroll(id)}
		if choice.SelfEnrollmentEnabled || c.enrolled(id) {
			usable = append(usable, choice)
		} else {
			others = append(others, choice)
		}
	}
	return append(usable, others...)
}

func (c *challenge) notEnrolled(e *conclavev1.MFAEnforcement) error {
	return fault.New(fault.Denied, "the login enforcement %s requires MFA, and you have not enrolled; ask an operator to run "+
		"'conclave write identity/mfa/method/totp/admin-generate method_id=%s entity_id=%s'", e.Name, advice.Quote(e.MfaMethodIds[0]), advice.Quote(c.entity.ID))
}

// verify requires one valid passcode for each enforcement. The keys are IDs or names of methods.
func (c *challenge) verify(call *engine.Call, passcodes map[string]string) error {
	byID := map[string]string{}
	for reference, passcode := range passcodes {
		m := c.method(reference)
		if m == nil {
			return fault.New(fault.Invalid, "a passcode names an unknown MFA method; use the ID or name from the login's mfa_requirement")
		}
		byID[m.Id] = strings.TrimPrefix(passcode, "passcode=")
	}
	usable := func(id string) bool { return c.enrolled(id) || c.offered[id] != nil && c.mayEnroll(id) }
	var chosen []string
	for _, e := range c.required {
		switch i := slices.IndexFunc(e.MfaMethodIds, func(id string) bool { return byID[id] != "" && usable(id) }); {
		case i >= 0:
			chosen = append(chosen, e.MfaMethodIds[i])
		case slices.ContainsFunc(e.MfaMethodIds, usable):
			return fault.New(fault.Denied, "the login enforcement %s requires a passcode of a method that you have enrolled in", e.Name)
		case c.tx.View.Index(identity.EntitiesPrefix+c.entity.ID) == nil || slices.ContainsFunc(e.MfaMethodIds, c.mayEnroll):
			return fault.New(fault.Denied, "the login enforcement %s requires MFA, and you have not enrolled; run 'conclave login' without a passcode", e.Name)
		default:
			return c.notEnrolled(e)
		}
	}
	for _, id := range access.Sorted(chosen) {
		if err := c.spend(call, c.Methods[id], byID[id]); err != nil {
			return err
		}
	}
	call.Audit("mfa", "passed")
	return nil
}

// spend verifies a passcode and marks it as used.
func (c *challenge) spend(call *engine.Call, m *conclavev1.MFAMethod, passcode string) error {
	path := findEnrollment(c.tx, c.entity, m.Id)
	if path == "" {
		return c.confirm(call, m, passcode)
	}
	e, err := state.Read(c.tx, path, new(peerv1.MFAEnrollment))
	if err != nil {
		return err
	}
	if back := c.tx.Older(path); back > 0 { // the cluster's time was set back
		e.LockedUntil, e.Used = e.LockedUntil-back, e.Used-back/e.Period
	}
	if wait := e.LockedUntil - call.Now.Unix(); wait > 0 {
		call.Audit("mfa", "locked")
		return fault.New(fault.Denied, "too many wrong passcodes; try again in %v", time.Duration(wait)*time.Second)
	}
	if !keyOf(m, e).Accept(passcode, call.Now, &e.Used) {
		call.Audit("mfa", "failed")
		if e.Failures++; e.Failures >= m.MaxValidationAttempts {
			e.LockedUntil = call.Now.Unix() + otp.LockSeconds(uint64(e.Failures-m.MaxValidationAttempts))
		}
		return &WrongPasscode{path, e}
	}
	e.Failures = 0
	return state.Write(c.tx, path, e, 0)
}

// confirm stores a self-enrollment. A failure is not counted, because the caller knows the secret.
func (c *challenge) confirm(call *engine.Call, m *conclavev1.MFAMethod, passcode string) error {
	e := c.offered[m.Id]
	if !keyOf(m, e).Accept(passcode, call.Now, &e.Used) {
		call.Audit("mfa", "failed")
		return errPasscode
	}
	call.Audit("mfa_enrolled", m.Id)
	return state.Write(c.tx, enrollmentPath(c.entity.ID, m.Id), e, 0)
}

var errPasscode = fault.New(fault.Denied, "the passcode is incorrect or already used")

// WrongPasscode is a failure that must be committed before the client learns of it.
type WrongPasscode struct {
	path       string
	enrollment *peerv1.MFAEnrollment
}

func (*WrongPasscode) Error() string { return errPasscode.Msg }

// Count buffers the failure, and returns the error for the client.
func (w *WrongPasscode) Count(tx *state.Tx) error {
	if err := state.Write(tx, w.path, w.enrollment, 0); err != nil {
		return err
	}
	return errPasscode
}
