package replication

import (
	"context"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/operate/ceremony"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A follower gets the whole keyring. With require_consent, a pairing token is valid only after the
// key holders have consented to that very token, and only they can turn the setting off. One
// ceremony serves both purposes; the record names its id in the field for the purpose.

// requireConsent changes the setting as far as an operator may.
func (s *Store) requireConsent(call *engine.Call, r *peerv1.PairRecord, required bool) error {
	tx := state.Whole(call.Tx)
	switch {
	case required == r.RequireConsent:
		return nil
	case !required:
		return fault.New(fault.Precondition, "only the key holders can disable require_consent; request it with 'conclave operator dr consent disable'")
	}
	r.RequireConsent = true
	s.noteConsent(tx, "required")
	return s.revokeToken(call, r)
}

// RequireConsent turns the setting on, and reports whether it was off.
func (s *Store) RequireConsent(tx *state.Tx, now time.Time) (changed bool, err error) {
	r, err := load(tx)
	if err != nil || r.RequireConsent {
		return false, err
	}
	if err := s.requireConsent(&engine.Call{Now: now, Tx: tx.Below("core/")}, r, true); err != nil {
		return false, err
	}
	return true, save(tx, r)
}

// revokeToken revokes an unused pairing token and cancels the ceremony that it waits for.
func (s *Store) revokeToken(call *engine.Call, r *peerv1.PairRecord) error {
	err := s.cancelPairingCeremony(call, r)
	r.TokenSum, r.TokenExpires, r.TokenCreator = nil, 0, ""
	return err
}

func (s *Store) cancelPairingCeremony(call *engine.Call, r *peerv1.PairRecord) error {
	p, err := s.consent.Progress(call)
	if err == nil && purposeOf(p, r) == toPair {
		err = s.consent.Cancel(call)
	}
	r.TokenConsent = ""
	return err
}

// askToPair makes a new token wait for consent, if the setting requires that.
func (s *Store) askToPair(ctx context.Context, call *engine.Call, r *peerv1.PairRecord) error {
	if err := s.cancelPairingCeremony(call, r); err != nil || !r.RequireConsent {
		return err
	}
	asked := new(peerv1.CeremonyRecord)
	err := s.consent.Begin(ctx, call, asked)
	r.TokenConsent = asked.Id
	return err
}

func (s *Store) askToDisable(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.PairingConsentStatus, error) {
	tx := state.Whole(call.Tx)
	r, err := load(tx)
	if err != nil {
		return nil, err
	}
	if !r.RequireConsent {
		return nil, fault.New(fault.Precondition, "pairing does not require the key holders' consent, so there is nothing to disable")
	}
	asked := new(peerv1.CeremonyRecord)
	if err := s.consent.Begin(ctx, call, asked); err != nil {
		return nil, err
	}
	r.DisableConsent = asked.Id
	if err := save(tx, r); err != nil {
		return nil, err
	}
	return s.consentStatus(ctx, call, nil)
}

func (s *Store) consentStatus(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.PairingConsentStatus, error) {
	r, err := load(state.Whole(call.Tx))
	if err != nil {
		return nil, err
	}
	p, err := s.consent.Progress(call)
	return describeConsent(p, r), err
}

// The purposes of the ceremony.
const (
	toPair    = "pair"
	toDisable = "disable"
)

func purposeOf(p ceremony.Progress, r *peerv1.PairRecord) string {
	switch p.GetId() {
	case "":
	case r.TokenConsent:
		return toPair
	case r.DisableConsent:
		return toDisable
	}
	return ""
}

func describeConsent(p ceremony.Progress, r *peerv1.PairRecord) *conclavev1.PairingConsentStatus {
	return &conclavev1.PairingConsentStatus{
		Nonce: p.GetId(), Started: p.GetId() != "", Starter: p.GetStarter(), Purpose: purposeOf(p, r),
		Progress: p.Given, Required: p.Required, Complete: p.Agreed,
	}
}

// giveConsent takes a share. The last one takes effect in the same transaction.
func (s *Store) giveConsent(ctx context.Context, call *engine.Call, in *conclavev1.CeremonyShare) (*conclavev1.PairingConsentStatus, error) {
	tx := state.Whole(call.Tx)
	r, err := load(tx)
	if err != nil {
		return nil, err
	}
	p, err := s.consent.Agree(ctx, call, in)
	out := describeConsent(p, r)
	if err != nil || !p.Agreed {
		return out, err
	}
	switch out.Purpose {
	case toPair:
		r.TokenConsent = ""
		s.noteConsent(tx, "pairing agreed")
	case toDisable:
		r.RequireConsent, r.DisableConsent = false, ""
		s.noteConsent(tx, "no longer required")
	}
	return out, save(tx, r)
}

func (s *Store) cancelConsent(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	tx := state.Whole(call.Tx)
	r, err := load(tx)
	if err != nil || r.TokenConsent == "" && r.DisableConsent == "" {
		return new(conclavev1.Nothing), err
	}
	if err := s.consent.Cancel(call); err != nil {
		return nil, err
	}
	if r.DisableConsent = ""; r.TokenConsent != "" {
		if err := s.revokeToken(call, r); err != nil {
			return nil, err
		}
	}
	return new(conclavev1.Nothing), save(tx, r)
}

func (s *Store) noteConsent(tx *state.Tx, what string) {
	tx.Audit("dr/consent", audit.Field{Name: "consent", Value: what})
}
