// Package userpass is the auth method for people with a name, a password and, if they want or must,
// a second factor.
//
// Passwords are kept as argon2id, which costs much memory and time by design. It is computed
// outside of the call, once for each login and by few at a time, so that a flood of logins slows
// down logins alone. A login for a name that does not exist does the same work and hears the same.
package userpass

import (
	"context"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/auth"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	configPath = "config" // conclavev1.UserpassConfig
	userPrefix = "users/" // NAME: peerv1.UserRecord
)

// method is what all mounts of a node share.
type method struct {
	*hasher
}

// Engine returns the method.
func Engine() engine.Engine { return newEngine(defaultHasher()) }

var defaultHasher = func() *hasher { return newHasher(memoryKiB, rounds) }

// WeakEngine is Engine with a password hash that costs almost nothing. It is for tests only.
func WeakEngine() engine.Engine { return newEngine(weakHasher()) }

// Weaken makes Engine return WeakEngine in this process. It is for the TestMain of a package that
// starts whole servers. A lint rejects other callers, so the linker omits it.
func Weaken() { defaultHasher = weakHasher }

func weakHasher() *hasher { return newHasher(8, 1) }

func newEngine(h *hasher) engine.Engine {
	m := &method{h}
	// These are proved by the password itself, and failures are counted for the name.
	personal := func(r engine.Route) engine.Route {
		r.Anonymous, r.People, r.Account = true, true, account
		return r
	}
	fold := engine.Vault{Fold: true}
	hashed := engine.Shape{Replaces: map[string]string{"password_hash": "password"}, Input: schema.OneOf("password", "password_hash")}
	user := engine.Handle(engine.Write, "users/+", "create or update a user", m.writeUser).Shaped(hashed).InVault(fold)
	user.Exists = users.Exists
	stored := engine.RoutesWith[*conclavev1.UserpassRequest, *conclavev1.UserpassEmpty](&users)
	return engine.Engine{
		Type: "userpass", Summary: "authenticates users with a username, a password and an optional second factor",
		Records: engine.Declare(engine.RestoreWithCluster, configPath, userPrefix+"*"),
		Routes: engine.Administering(impact.Either,
			personal(engine.Handle(engine.Write, "login/+", "log in with a password", m.login).LoggingIn()).Affecting(impact.Probe).
				Disclosing("Compares a password and one-time code at login. Requires no token."),
			personal(engine.Handle(engine.Write, "password/+", "change the caller's password", m.changeOwn)).Affecting(impact.Probe).
				Disclosing("Compares a password and one-time code before a password change."),
			personal(engine.Handle(engine.Write, "totp/+", "set up the caller's second factor", m.enrol)).Affecting(impact.Probe).
				Disclosing("Returns the secret and the recovery codes of a new second factor. Requires the user's password."),
			stored.List,
			engine.Handle(engine.Read, "users/+", "read a user", readUser).Shaped(engine.Changed(userForm, schema.Unchanged)).InVault(fold),
			user,
			stored.Delete.InVault(fold),
			engine.Handle(engine.Write, "users/+/password", "update a user's password", m.writePassword).Shaped(hashed).InVault(fold),
			engine.Handle(engine.Write, "users/+/policies", "update a user's policies", writePolicies).Accepts(schema.Just("token_policies")).InVault(fold),
			engine.Handle(engine.Delete, "users/+/totp", "remove a user's second factor", removeFactor).InVault(fold),
			engine.Handle(engine.Read, "config", "read the password rules", readConfig),
			engine.Handle(engine.Write, "config", "update the password rules", writeConfig),
		),
		Auth: engine.Auth{
			UserNames: true, Invitations: invitations{m},
			Roles: &engine.Roles{
				Prefix: userPrefix, Metadata: "username", Detach: auth.DetachOf(termsIn),
				Alias: aliasOf, OwnsAlias: true, Creators: creatorsOf, Credentials: []string{"/password"},
			},
			Terms: auth.TermsOf(termsIn),
		},
	}
}

// userForm shows all but the password.
func userForm(fields map[string]any) {
	if fields["password_unset"] == false { // Vault has no such field
		delete(fields, "password_unset")
	}
	auth.Usual(fields)
	delete(fields, "password")
	delete(fields, "password_hash")
}

func account(call *engine.Call, _ proto.Message) string {
	name, _ := engine.UserName(call.Path)
	return name
}

func readConfig(_ context.Context, call *engine.Call, _ *conclavev1.UserpassRequest) (*conclavev1.UserpassConfig, error) {
	c, _, err := engine.Load(call.Tx, configPath, new(conclavev1.UserpassConfig))
	if c.PasswordMinLength == 0 && c.PasswordPolicy == "" {
		c.PasswordMinLength = minLength
	}
	if c.TotpIssuer == "" {
		c.TotpIssuer = issuer
	}
	return c, err
}

func writeConfig(_ context.Context, call *engine.Call, in *conclavev1.UserpassConfig) (*conclavev1.UserpassEmpty, error) {
	c, _, err := engine.Load(call.Tx, configPath, new(conclavev1.UserpassConfig))
	if err != nil {
		return nil, err
	}
	engine.Update(c, in)
	if c.PasswordMinLength > 128 || c.PasswordMinClasses > 4 || len(c.PasswordForbiddenWords) > 1000 {
		return nil, fault.New(fault.Invalid, "password rules can specify at most 128 characters, 4 classes and 1000 words")
	}
	if _, err := policyOf(call, c); err != nil {
		return nil, err
	}
	if len(c.TotpIssuer) > 64 || c.TotpIssuer != auth.Display(c.TotpIssuer) {
		return nil, fault.New(fault.Invalid, "totp_issuer must be a single line of at most 64 bytes")
	}
	return new(conclavev1.UserpassEmpty), engine.Store(call.Tx, configPath, c)
}

func termsIn(u *peerv1.UserRecord) auth.Terms { return u.User }

func aliasOf(_ engine.Tx, user string) (string, error) { return user[len(userPrefix):], nil }
