package core_test

import (
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/engine"
)

func TestPasswordPolicyAllowsShortPasswords(t *testing.T) {
	s := setUp(t, userpass.Engine()).unseal()
	s.op(engine.Write, "sys/auth/userpass", `{"type": "userpass"}`)
	refused := func(path, input, says string) {
		t.Helper()
		if _, err := s.as("", engine.Write, "auth/userpass/"+path, input); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: %v", input, err)
		}
	}
	refused("users/ann", `{"password": "ann1"}`, "password_policy")
	refused("config", `{"password_policy": "short"}`, "no such password policy")
	s.op(engine.Write, "sys/policies/password/short", `{"policy": "length = 4\nrule \"charset\" {\ncharset = \"0123456789\"\nmin-chars = 1\n}"}`)
	s.op(engine.Write, "auth/userpass/config", `{"password_policy": "short"}`)
	refused("users/ann", `{"password": "an1"}`, "at least 4 characters")
	refused("users/ann", `{"password": "anna"}`, "at least 1 of 0123456789")
	s.op(engine.Write, "auth/userpass/users/ann", `{"password": "ann1"}`)
	s.op(engine.Delete, "sys/policies/password/short", "")
	refused("users/ann", `{"password": "ann2"}`, "no such password policy")
}
