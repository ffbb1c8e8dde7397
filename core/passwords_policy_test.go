package core_test

import (
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestPasswordPolicyAllowsShortPasswords(t *testing.T) {
	t.Parallel()
	s := scenario.New(t, userpass.WeakEngine()).Unseal()
	s.Op(engine.Write, "sys/auth/userpass", `{"type": "userpass"}`)
	refused := func(path, input, says string) {
		t.Helper()
		if _, err := s.As("", engine.Write, "auth/userpass/"+path, input); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: %v", input, err)
		}
	}
	refused("users/ann", `{"password": "ann1"}`, "password_policy")
	refused("config", `{"password_policy": "short"}`, "no such password policy")
	s.Op(engine.Write, "sys/policies/password/short", `{"policy": "length = 4\nrule \"charset\" {\ncharset = \"0123456789\"\nmin-chars = 1\n}"}`)
	s.Op(engine.Write, "auth/userpass/config", `{"password_policy": "short"}`)
	refused("users/ann", `{"password": "an1"}`, "at least 4 characters")
	refused("users/ann", `{"password": "anna"}`, "at least 1 of 0123456789")
	s.Op(engine.Write, "auth/userpass/users/ann", `{"password": "ann1"}`)
	s.Op(engine.Delete, "sys/policies/password/short", "")
	refused("users/ann", `{"password": "ann2"}`, "no such password policy")
}

// password_min_length took the place of the policy's length, also where it was less.
func TestGreaterLengthOfAPasswordHolds(t *testing.T) {
	t.Parallel()
	s := scenario.New(t, userpass.WeakEngine()).Unseal()
	s.Op(engine.Write, "sys/auth/userpass", `{"type": "userpass"}`)
	s.Op(engine.Write, "sys/policies/password/long", `{"policy": "length = 20\nrule \"charset\" {\ncharset = \"0123456789\"\n}"}`)
	for least, says := range map[string]string{"8": "at least 20", "24": "at least 24"} {
		s.Op(engine.Write, "auth/userpass/config", `{"password_policy": "long", "password_min_length": `+least+`}`)
		if _, err := s.As("", engine.Write, "auth/userpass/users/ann", `{"password": "violet sofa"}`); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("with a minimum of %s: %v", least, err)
		}
	}
}

// password_hash was judged by its own name alone, so it set passwords for those whom a rule on the
// parameter password forbids that.
func TestRulesOnPasswordsHoldForHashes(t *testing.T) {
	t.Parallel()
	s := scenario.New(t, userpass.WeakEngine()).Unseal()
	s.Op(engine.Write, "sys/auth/userpass", `{"type": "userpass"}`)
	s.Op(engine.Write, "auth/userpass/users/ann", scenario.PasswordHashInput)
	for limit, allowed := range map[string]bool{
		`denied_parameters = { "password" = [] }`:                            false,
		`denied_parameters = { "password" = ["weak*"] }`:                     false,
		`denied_parameters = { "token_policies" = [] }`:                      true,
		`allowed_parameters = { "password" = [] }`:                           false,
		`allowed_parameters = { "password" = ["a*"], "*" = [] }`:             false,
		`allowed_parameters = { "password" = [], "*" = [] }`:                 true,
		`allowed_parameters = { "password" = ["a*"], "password_hash" = [] }`: true,
	} {
		s.Policy("p", `path "auth/userpass/users/*" { capabilities = ["update"] `+limit+` }`)
		token := s.IssueToken("", "auth/token/create", `{"policies": ["p"]}`)
		for _, path := range []string{"users/ann", "users/ann/password"} {
			if _, err := s.As(token, engine.Write, "auth/userpass/"+path, scenario.PasswordHashInput); (err == nil) != allowed || err != nil && !fault.Is(err, fault.Denied) {
				t.Errorf("%s, %s: %v", limit, path, err)
			}
		}
	}
}
