package userpass

import (
	"testing"

	"golang.org/x/crypto/bcrypt"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestPasswordHashIsReplacedAtTheFirstLogin(t *testing.T) {
	t.Parallel()
	made, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	hash, w := string(made), newWorld(t, new(conclavev1.UserpassUser))
	stored := func() *peerv1.UserRecord {
		u, _, err := engine.Load(w.State.Begin(), "users/alice", new(peerv1.UserRecord))
		if err != nil {
			t.Fatal(err)
		}
		return u
	}
	w.write("users/alice", &conclavev1.UserpassUser{PasswordHash: hash})
	for _, wrong := range []string{"", hash, password + "x"} {
		if _, err := w.Login("login/alice", &conclavev1.UserpassLoginRequest{Password: wrong}); !fault.Is(err, fault.Unauthenticated) {
			t.Errorf("a wrong password: %v", err)
		}
	}
	if u := stored(); u.Password.Bcrypt != hash || u.User.PasswordHash != "" {
		t.Error("the hash is not stored, or stored where it is read back")
	}
	w.want(true, "", "by the hash")
	if stored().Password.Bcrypt != "" {
		t.Error("the hash is kept")
	}
	w.want(true, "", "afterwards")
	for _, in := range []*conclavev1.UserpassPasswordRequest{
		{PasswordHash: hash, Password: password}, {PasswordHash: hash[:59]}, {PasswordHash: "$2x" + hash[3:]}, {PasswordHash: "$2a$31" + hash[6:]},
	} {
		if _, err := w.Call(engine.Write, "users/alice/password", in); !fault.Is(err, fault.Invalid) {
			t.Errorf("%.7s: %v", in.PasswordHash, err)
		}
	}
}
