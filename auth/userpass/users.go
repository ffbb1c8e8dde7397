package userpass

import (
	"context"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/auth"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

var users = engine.Collection[*peerv1.UserRecord]{Pattern: userPrefix + "+", Kind: "user"}

func find(call *engine.Call) (*peerv1.UserRecord, error) {
	u, ok, err := engine.Load(call.Tx, userPrefix+call.Path, new(peerv1.UserRecord))
	if err == nil && !ok {
		err = fault.New(fault.NotFound, "there is no such user")
	}
	if u.User == nil {
		u.User = new(conclavev1.UserpassUser)
	}
	return u, err
}

func creatorsOf(tx engine.Tx, user, _ string) ([]string, bool, error) {
	u, ok, err := engine.Load(tx, user, new(peerv1.UserRecord))
	return u.GetCreators(), ok, err
}

func save(call *engine.Call, name string, u *peerv1.UserRecord) error {
	return engine.Store(call.Tx, userPrefix+name, u)
}

func readUser(_ context.Context, call *engine.Call, _ *conclavev1.UserpassRequest) (*conclavev1.UserpassUser, error) {
	u, err := find(call)
	if err != nil {
		return nil, err
	}
	u.User.TotpEnabled = u.Factor != nil
	return u.User, nil
}

func (m *method) writeUser(ctx context.Context, call *engine.Call, in *conclavev1.UserpassUser) (*conclavev1.UserpassEmpty, error) {
	// A rule for the path of a user must not be evaded by another spelling, so only the one form is
	// taken.
	if name, err := engine.UserName(call.Path); err != nil || name != call.Path {
		return nil, fault.Wrap(err, fault.Invalid, "a username must be lowercase, contain no spaces, and not start or end with a dot")
	}
	u, known, err := engine.Load(call.Tx, userPrefix+call.Path, new(peerv1.UserRecord))
	if err != nil {
		return nil, err
	}
	if u.User == nil {
		u.User = new(conclavev1.UserpassUser)
	}
	unset := u.User.PasswordUnset
	engine.Update(u.User, in)
	u.User.Password, u.User.PasswordHash, u.User.TotpEnabled, u.User.PasswordUnset = "", "", false, unset
	if err := auth.CheckTerms(u.User); err != nil {
		return nil, err
	}
	given := in.Password != "" || in.PasswordHash != ""
	if !given && !known {
		return nil, fault.New(fault.Invalid, "missing password: a new user requires password or password_hash")
	}
	if given {
		if err := m.setPassword(ctx, call, u, in.Password, in.PasswordHash); err != nil {
			return nil, err
		}
		u.User.PasswordUnset = in.PasswordUnset
	}
	return new(conclavev1.UserpassEmpty), save(call, call.Path, u)
}

func (m *method) setPassword(ctx context.Context, call *engine.Call, u *peerv1.UserRecord, password, hash string) (err error) {
	u.User.PasswordUnset, u.Creators = false, call.Lineage()
	u.Invitation, u.InvitedFactor = "", nil
	switch {
	case hash != "" && password != "":
		return fault.New(fault.Invalid, "password and password_hash cannot be supplied together")
	case hash != "":
		u.Password = &peerv1.PasswordHash{Bcrypt: hash}
		return checkBcrypt(hash)
	}
	if err := rules(call, password); err != nil {
		return err
	}
	u.Password, err = m.hash(ctx, call, normal(password))
	return err
}

func (m *method) writePassword(ctx context.Context, call *engine.Call, in *conclavev1.UserpassPasswordRequest) (*conclavev1.UserpassEmpty, error) {
	u, err := find(call)
	if err != nil {
		return nil, err
	}
	if in.Password == "" && in.PasswordHash == "" {
		return nil, fault.New(fault.Invalid, "missing password: specify password or password_hash")
	}
	if err := m.setPassword(ctx, call, u, in.Password, in.PasswordHash); err != nil {
		return nil, err
	}
	return new(conclavev1.UserpassEmpty), save(call, call.Path, u)
}

func writePolicies(_ context.Context, call *engine.Call, in *conclavev1.UserpassUser) (*conclavev1.UserpassEmpty, error) {
	u, err := find(call)
	if err != nil {
		return nil, err
	}
	if err := engine.CheckOnly(in, "token_policies"); err != nil {
		return nil, err
	}
	u.User.TokenPolicies = in.TokenPolicies
	if err := auth.CheckTerms(u.User); err != nil {
		return nil, err
	}
	return new(conclavev1.UserpassEmpty), save(call, call.Path, u)
}
