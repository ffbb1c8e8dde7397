package userpass

import (
	"context"
	"crypto/subtle"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/auth"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// errLogin is all that a failed login hears, whatever was wrong: it tells nobody which users there
// are, or that a password was right.
var errLogin = fault.New(fault.Unauthenticated, "invalid username or password, or the passcode is incorrect, missing or already used")

// prove finds the user that a call is for and checks the password. It does the same for names that
// do not exist, down to the hash.
func (m *method) prove(ctx context.Context, call *engine.Call, password string) (name string, u *peerv1.UserRecord, err error) {
	name, _ = engine.UserName(call.Path) // "" is nobody
	u, known, err := engine.Load(call.Tx, userPrefix+name, new(peerv1.UserRecord))
	if err != nil {
		return "", nil, err
	}
	if !known && inject.Off("equal-work") {
		return "", nil, errLogin
	}
	right, err := m.matches(ctx, call, password, u.Password)
	if err != nil {
		return "", nil, err
	}
	if !right || !known || u.User == nil || !auth.Reaches(call, u.User.TokenBoundCidrs) {
		return "", nil, errLogin
	}
	return name, u, nil
}

func (m *method) matches(ctx context.Context, call *engine.Call, password string, p *peerv1.PasswordHash) (bool, error) {
	if p.GetBcrypt() != "" {
		return m.matchesBcrypt(ctx, call, password, p.Bcrypt)
	}
	key, err := m.key(ctx, call, normal(password), p)
	return subtle.ConstantTimeCompare(key, p.GetKey()) == 1, err
}

// proveAll is prove with the second factor. The caller saves the user, because a passcode counts
// only once.
func (m *method) proveAll(ctx context.Context, call *engine.Call, password, passcode string) (string, *peerv1.UserRecord, error) {
	name, u, err := m.prove(ctx, call, password)
	if err != nil || u.Factor == nil {
		return name, u, err
	}
	if !accept(u.Factor, passcode, call.Now) && !spend(u.Factor, passcode) {
		return "", nil, errLogin
	}
	return name, u, nil
}

func (m *method) login(ctx context.Context, call *engine.Call, in *conclavev1.UserpassLoginRequest) (*conclavev1.UserpassEmpty, error) {
	name, u, err := m.proveAll(ctx, call, in.Password, in.Passcode)
	if err != nil {
		return nil, err
	}
	if u.User.TotpRequired && u.Factor == nil {
		return nil, fault.New(fault.Precondition, "this user must have a second factor; set it up with 'conclave write auth/PATH/totp/%s password', where PATH is the auth method's path, such as userpass", advice.Quote(name))
	}
	foreign := u.Password.GetBcrypt() != ""
	if foreign {
		if u.Password, err = m.hash(ctx, call, normal(in.Password)); err != nil {
			return nil, err
		}
	}
	if u.Factor != nil || foreign {
		if err := save(call, name, u); err != nil {
			return nil, err
		}
	}
	call.Login = loginOf(name, u)
	return new(conclavev1.UserpassEmpty), nil
}

func loginOf(name string, u *peerv1.UserRecord) *engine.Login {
	l := auth.Grant(u.User)
	l.Role, l.Alias, l.Name, l.Metadata = userPrefix+name, name, name, map[string]string{"username": name}
	l.Creators = u.Creators
	return l
}

// changeOwn judges the new password first, or it would tell whether the old one is right.
func (m *method) changeOwn(ctx context.Context, call *engine.Call, in *conclavev1.UserpassChangeRequest) (*conclavev1.UserpassEmpty, error) {
	if err := rules(call, in.NewPassword); err != nil {
		return nil, err
	}
	name, u, err := m.proveAll(ctx, call, in.Password, in.Passcode)
	if err != nil {
		return nil, err
	}
	if err := call.VerifyMFA(loginOf(name, u), in.MfaPasscode); err != nil {
		return nil, err
	}
	if u.Password, err = m.hash(ctx, call, normal(in.NewPassword)); err != nil {
		return nil, err
	}
	if !call.VaultAPI { // a warning would change the status from 204 to 200
		call.Warn("Existing logins stay valid; to end them, run 'conclave logout --others'")
	}
	return new(conclavev1.UserpassEmpty), save(call, name, u)
}
