package mfa

import (
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// VerifyEnrolled protects a change that a user makes to their own account without a token. It
// requires a passcode for each enforcement that applies to the user's login and that the user has
// enrolled for. A passcode has the form PASSCODE or METHOD:PASSCODE. The error can be a
// *WrongPasscode.
func (s *Store) VerifyEnrolled(call *engine.Call, m *mount.Mount, user *engine.Login, passcodes []string) error {
	tx := state.Whole(call.Tx)
	if all, err := loadSettings(tx); err != nil || len(all.Enforcements) == 0 {
		return err
	}
	entity, login, err := s.Identities.AtLogin(tx, call.Now, m, user)
	if err != nil {
		return err
	}
	c, err := s.challengeOf(tx, m, &peerv1.TokenRecord{EntityId: entity, Login: login})
	if err != nil {
		return err
	}
	c.required = slices.DeleteFunc(c.required, func(e *conclavev1.MFAEnforcement) bool { return !slices.ContainsFunc(e.MfaMethodIds, c.enrolled) })
	if len(c.required) == 0 {
		return nil
	}
	first, byMethod := c.required[0], map[string]string{}
	usual := first.MfaMethodIds[slices.IndexFunc(first.MfaMethodIds, c.enrolled)]
	for _, given := range passcodes {
		if method, passcode, named := strings.Cut(given, ":"); named {
			byMethod[strings.TrimSpace(method)] = passcode
		} else if given != "" {
			byMethod[usual] = given
		}
	}
	if len(byMethod) == 0 {
		call.Audit("mfa", "required")
		return fault.New(fault.Denied, "the login enforcement %s requires MFA for this change; add the field mfa_passcode", first.Name)
	}
	return c.verify(call, byMethod)
}
