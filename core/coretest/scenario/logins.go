package scenario

import (
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Door is a stage with an AppRole role whose secret ID can be guessed.
type Door struct{ *Stage }

// NewDoor returns an unsealed cluster with the role ID "app" and the secret ID "right".
func NewDoor(t *testing.T, config *conclavev1.AuthMethodConfig) *Door {
	s := New(t).Unseal()
	s.Must(engine.Write, "sys/auth/approle", &conclavev1.EnableAuthMethodRequest{Type: "approle", Config: config})
	s.Must(engine.Write, "auth/approle/role/app", &conclavev1.AppRole{RoleId: "app"})
	s.Must(engine.Write, "auth/approle/role/app/custom-secret-id", &conclavev1.AppRoleSecretIDRequest{SecretId: "right"})
	return &Door{s}
}

func (d *Door) TrySecretID(name, secret string) error {
	_, err := d.Do(&core.Request{ID: state.NewID(), Edge: "test", Remote: "10.0.0.1:1", Ops: []core.Op{
		{Verb: engine.Write, Path: "auth/approle/login", Input: &conclavev1.AppRoleLoginRequest{RoleId: name, SecretId: secret}},
	}})
	return err
}

func (d *Door) ExpectError(kind fault.Kind, name, secret, when string) {
	d.Helper()
	if err := d.TrySecretID(name, secret); !fault.Is(err, kind) {
		d.Errorf("login %s: %v, want %v", when, err, kind)
	}
}

func (d *Door) ExpectOpen(when string) {
	d.Helper()
	if err := d.TrySecretID("app", "right"); err != nil {
		d.Errorf("login %s: %v", when, err)
	}
}

// PasswordHashInput is the input for a user whose password has the form of a bcrypt hash.
var PasswordHashInput = `{"password_hash": "$2a$04$` + strings.Repeat("a", 53) + `"}`

// Service is a stage with a role of the auth method approle, which logs in without a secret id.
type Service struct{ *Stage }

func (s Service) LoginWithRole(role string) *conclavev1.LoginResponse {
	s.Helper()
	s.Op(engine.Write, "auth/approle/role/ci", role)
	r := s.Request(engine.Write, "auth/approle/login", &conclavev1.AppRoleLoginRequest{RoleId: "ci"})
	r.Certificate, r.Remote = nil, "10.0.0.1:1"
	out, err := s.Do(r)
	if err != nil {
		s.Fatal(fault.Detail(err))
	}
	return out.(*conclavev1.LoginResponse)
}

// TTLAfterRenewals is how long a token lives that is renewed every so often for a while, 0 if it
// has ended.
func (s Service) TTLAfterRenewals(token string, every, until time.Duration) time.Duration {
	began := s.Node.Clock
	defer func() { s.Node.Clock = began }()
	for s.Node.Clock.Sub(began) < until {
		s.Node.Clock = s.Node.Clock.Add(every)
		_, _ = s.As(token, engine.Write, "auth/token/renew-self", "{}")
	}
	got, err := s.By(token).Lookup()
	if err != nil {
		return 0
	}
	return time.Duration(got.TtlSeconds) * time.Second
}
