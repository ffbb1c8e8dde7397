package core_test

import (
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/approle"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// roleStage has the role new, written as "New", and the roles Old, Twin and twin as the first
// release has stored them. The id of each is its name.
func roleStage(t *testing.T) *scenario.Stage {
	method := approle.Engine()
	method.Type, method.Auth.Roles.AnyCase = "former", false
	s := scenario.New(t, method).Unseal()
	s.Op(engine.Write, "sys/auth/m", `{"type": "former"}`)
	for _, name := range []string{"Old", "Twin", "twin"} {
		s.Op(engine.Write, "auth/m/role/"+name, `{"role_id": "`+name+`"}`)
	}
	method.Auth.Roles.AnyCase = approle.Engine().Auth.Roles.AnyCase
	s.Op(engine.Write, "auth/m/role/New", `{"role_id": "new"}`)
	return s
}

func TestRoleNamesCountInOneCase(t *testing.T) {
	t.Parallel()
	s := roleStage(t)
	s.Op(engine.Write, "auth/m/role/OLD", `{"token_ttl": 60}`)
	if got := scenario.ListField(s.Op(engine.List, "auth/m/role", ""), "keys"); !slices.Equal(got, []string{"Old", "Twin", "new", "twin"}) {
		t.Errorf("the roles are %q", got)
	}
	for typed, want := range map[string]string{"NEW": "new", "new": "new", "old": "Old", "Old": "Old", "Twin": "Twin", "twin": "twin"} {
		secret := s.Op(engine.Write, "auth/m/role/"+typed+"/secret-id", "").Text("secret_id")
		if _, err := s.As("", engine.Write, "auth/m/login", `{"role_id": "`+want+`", "secret_id": "`+secret+`"}`); err != nil {
			t.Errorf("%s is not %s: %v", typed, want, err)
		}
	}
}

func TestNoCaseOfARoleNameEvadesARule(t *testing.T) {
	t.Parallel()
	s := roleStage(t)
	rule := func(path, capability string) string {
		return `path "auth/m/role/` + path + `" { capabilities = ["` + capability + `"] }` + "\n"
	}
	all := rule("*", "read")
	for _, x := range []struct {
		rules   string
		names   []string
		allowed bool
	}{
		{all, []string{"new", "NEW", "old", "Old"}, true},
		{all + rule("new", "deny"), []string{"new", "New", "NEW"}, false},
		{all + rule("New", "deny"), []string{"new", "New", "NEW"}, false},
		{all + rule("NE*", "deny"), []string{"new", "New", "NEW"}, false},
		{all + rule("New", "update"), []string{"new", "New"}, false},
		{all + rule("Old", "deny"), []string{"old", "Old", "OLD"}, false},
		{all + rule("old", "deny"), []string{"old", "Old", "OLD"}, false},
		{rule("new", "read") + rule("New", "deny"), []string{"new", "New"}, false},
		{rule("New", "read") + rule("NEW", "deny"), []string{"new", "New"}, false},
		{rule("NEW", "deny") + rule("New", "read"), []string{"new", "New"}, false},
		{rule("*", "deny") + rule("New", "read"), []string{"new", "New"}, true},
		{rule("Old", "read"), []string{"old", "Old"}, true},
		{rule("Twin", "read"), []string{"Twin"}, true},
		{rule("Twin", "read"), []string{"twin", "TWIN"}, false},
		{all + rule("twin", "deny"), []string{"twin", "TWIN"}, false},
	} {
		s.Policy("p", x.rules)
		token := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"p"}}).Token
		for _, name := range x.names {
			if _, err := s.As(token, engine.Read, "auth/m/role/"+name, ""); (err == nil) != x.allowed || err != nil && !fault.Is(err, fault.Denied) {
				t.Errorf("%s%s: %v", x.rules, name, err)
			}
		}
	}
}

func TestNewRoleInAnotherCaseIsDenied(t *testing.T) {
	t.Parallel()
	s := roleStage(t)
	s.Policy("p", `path "auth/m/role/*" { capabilities = ["create"] } path "auth/m/role/web" { capabilities = ["deny"] }`)
	if _, err := s.As(s.IssueToken("", "auth/token/create", `{"policies": ["p"]}`), engine.Write, "auth/m/role/WEB", `{}`); !fault.Is(err, fault.Denied) {
		t.Errorf("a new role in another case than its deny: %v", err)
	}
}

// Policies judged the path as it was written, and the handler then took the name in any case.
func TestNoCaseOfARoleNameEvadesADenyOfRevoking(t *testing.T) {
	t.Parallel()
	s := roleStage(t)
	const below = "sys/leases/revoke-prefix/auth/m/role/"
	s.Policy("p", `path "`+below+`*" { capabilities = ["update", "sudo"] } path "`+below+`new" { capabilities = ["deny"] }`)
	token := s.IssueToken("", "auth/token/create", `{"policies": ["p"]}`)
	if _, err := s.As(token, engine.Write, below+"NEW", ""); !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), "auth/m/role/new") {
		t.Errorf("in another case: %v", err)
	}
	if _, err := s.As(token, engine.Write, below+"Old", ""); err != nil {
		t.Errorf("as it is stored: %v", err)
	}
}
