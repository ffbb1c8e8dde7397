package core

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/imports"
	"github.com/conclave-secrets/conclave/core/iam/mfa"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// login responds to a caller whom an auth method has authenticated: with a token, or with the
// second factors that are still required.
func (c *call) login(a *attempt, op *Op, call *engine.Call) (proto.Message, error) {
	m := op.target.Mount
	c.recorded.caller = named(m, call.Login)
	record, err := c.core.tokens.Recognised(a.tx, a.now, m, op.Path, call.Login)
	if err != nil {
		return nil, err
	}
	record.Address = call.Remote.AsSlice()
	if err := c.core.cutoffs.AdmitLogin(a.tx, record); err != nil {
		return nil, err
	}
	// Released clients would take a response without a token for a success.
	typed, _ := op.Input.(*conclavev1.LoginRequest)
	required, err := c.core.mfa.Challenge(call, mfa.Login{
		Mount: m, Token: record, CallerID: c.recorded.caller.ID, Passcodes: c.request.MFA, CanValidate: typed == nil || typed.AcceptMfa,
	})
	switch {
	case err != nil:
		return nil, a.countPasscode(err)
	case required != nil:
		return &conclavev1.LoginResponse{MfaRequirement: required, Type: "service"}, nil
	}
	return c.core.tokens.Login(a.tx, m, call, record)
}

// releaseAliases removes the alias of a user that a request has deleted, and records the team roles
// that end with it. An import from Vault copies and prunes aliases itself.
func (c *call) releaseAliases(a *attempt, m *mount.Mount, call *engine.Call) error {
	if !m.Method || imports.IsImporter(a.tx.View, c.identity, a.now) {
		return nil
	}
	released, err := c.core.identities.ReleaseAliases(call, m, func(record string) uint64 { return token.EndedAt(a.tx.View, record) })
	if !released {
		return err
	}
	return c.core.people().JournalMembers(a.tx, a.now, c.identity.Author())
}

var _ engine.LoginGate = (*attempt)(nil)

// VerifyMFA implements engine.LoginGate.
func (a *attempt) VerifyMFA(call *engine.Call, user *engine.Login, passcodes string) error {
	r := a.call.request
	if len(r.Ops) > 1 {
		return fault.New(fault.Invalid, "a batch cannot change an account; send a separate request")
	}
	given := slices.Concat(r.MFA, strings.Split(passcodes, ","))
	return a.countPasscode(a.call.core.mfa.VerifyEnrolled(call, r.Ops[0].target.Mount, user, given))
}

// NoteNetworks implements engine.LoginGate.
func (a *attempt) NoteNetworks(cidrs []string) {
	a.networks = append(a.networks, strings.Join(cidrs, ","))
}

// countPasscode makes a request with a wrong passcode commit that failure, and nothing else.
func (a *attempt) countPasscode(err error) error {
	wrong, ok := err.(*mfa.WrongPasscode)
	if !ok {
		return err
	}
	a.tx.Reset()
	a.commitOnError = true
	return wrong.Count(a.tx)
}
