package core_test

import (
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// lookupSelf asks for a token's own description without naming a namespace, nil if the token is
// refused.
func lookupSelf(s *scenario.Stage, token string) *conclavev1.LookupTokenResponse {
	s.Helper()
	r := s.Request(engine.Read, "auth/token/lookup-self", new(conclavev1.LookupTokenRequest))
	r.Token, r.Certificate = token, nil
	out, err := s.Do(r)
	if fault.Is(err, fault.Unauthenticated) {
		return nil
	} else if err != nil {
		s.Fatal(fault.Detail(err))
	}
	return out.(*conclavev1.LookupTokenResponse)
}

func made(s *scenario.Stage, by, path, input string) string {
	s.Helper()
	a, err := s.As(by, engine.Write, path, input)
	if err != nil {
		s.Fatal(fault.Detail(err))
	}
	return a.Text("token")
}

func TestTokenOfAChildNamespaceEndsWithItsParent(t *testing.T) {
	t.Parallel()
	for name, x := range map[string]struct {
		path  string
		lives bool
	}{
		"revoked":          {"auth/token/revoke", false},
		"ended by a mark":  {"sys/leases/revoke-prefix/auth/staff", false},
		"letting go of it": {"auth/token/revoke-orphan", true},
	} {
		t.Run(name, func(t *testing.T) {
			s := people(t)
			s.Op(engine.Write, "sys/namespaces/a", `{}`)
			s.Op(engine.Write, "a/sys/namespaces/b", `{}`)
			s.Op(engine.Write, "a/b/sys/policies/acl/maker", `{"policy": "path \"auth/token/create\" { capabilities = [\"update\"] }"}`)
			s.Policy("admin", `path "a/b/auth/token/create" { capabilities = ["update", "sudo"] }`)
			parent, _ := s.Login("staff", `{"name": "ann", "policies": ["admin"]}`)
			child := made(s, parent, "a/b/auth/token/create", `{"policies": ["maker"]}`)
			all := []string{child, made(s, child, "a/b/auth/token/create", `{}`), made(s, child, "a/b/auth/token/create", `{"type": "batch"}`)}
			for _, token := range all {
				if got := lookupSelf(s, token); got.GetNamespacePath() != "a/b/" || got.Orphan || got.EntityId != "" {
					t.Fatalf("it is described as %v", got)
				}
			}
			input := fmt.Sprintf(`{"token": %q}`, parent)
			if strings.HasPrefix(x.path, "sys/") {
				input = ""
			}
			s.Op(engine.Write, x.path, input)
			for range 2 { // before and after records are swept
				for i, token := range all {
					if lives := lookupSelf(s, token) != nil; lives != x.lives {
						t.Errorf("token %d lives: %v", i, lives)
					}
				}
				if err := s.Core.Sweep(t.Context(), "tokens"); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

// Such a token has no entity, and only the record and origin of its parent were looked at.
func TestTokenOfAChildNamespaceFollowsTheEntityOfItsMaker(t *testing.T) {
	t.Parallel()
	s := people(t)
	s.Op(engine.Write, "sys/namespaces/a", `{}`)
	s.Op(engine.Write, "a/sys/namespaces/b", `{}`)
	s.Op(engine.Write, "a/sys/policies/acl/maker", `{"policy": "path \"*\" { capabilities = [\"update\", \"sudo\"] }"}`)
	s.Policy("admin", `path "a/auth/token/create" { capabilities = ["update", "sudo"] }`)
	parent, entity := s.Login("staff", `{"name": "ann", "policies": ["admin"]}`)
	child := made(s, parent, "a/auth/token/create", `{"policies": ["maker"]}`)
	all := []string{child, made(s, child, "a/auth/token/create", `{}`), made(s, child, "a/auth/token/create", `{"type": "batch"}`), made(s, child, "a/b/auth/token/create", `{}`)}
	check := func(when string, as func(error) bool) {
		t.Helper()
		for i, token := range all {
			if _, err := s.As(token, engine.Read, "auth/token/lookup-self", ""); !as(err) {
				t.Errorf("token %d, %s: %v", i, when, err)
			}
		}
	}
	works := func(err error) bool { return err == nil }
	check("at first", works)
	s.Op(engine.Write, "identity/entity/id/"+entity, `{"disabled": true}`)
	check("disabled", func(err error) bool { return fault.Is(err, fault.Denied) })
	s.Op(engine.Write, "identity/entity/id/"+entity, `{"disabled": false}`)
	check("enabled again", works)
	s.Op(engine.Delete, "identity/entity/id/"+entity, "")
	check("deleted", func(err error) bool { return fault.Is(err, fault.Unauthenticated) })
}

func TestOnlyCallsAboutTheTokenFindItsNamespace(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "sys/namespaces/a", `{}`)
	s.Op(engine.Write, "sys/namespaces/b", `{}`)
	token := made(s, "", "a/auth/token/create", `{"policies": ["default"]}`)
	for _, path := range []string{"cubbyhole/x", "b/auth/token/lookup-self"} {
		if _, err := s.As(token, engine.Read, path, ""); !fault.Is(err, fault.Unauthenticated) {
			t.Errorf("%s: %v", path, err)
		}
	}
	made(s, token, "auth/token/renew-self", "")
	made(s, token, "auth/token/revoke-self", "")
	if lookupSelf(s, token) != nil {
		t.Error("it has not revoked itself")
	}
}

func TestChosenToken(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "sys/namespaces/a", `{}`)
	s.Policy("maker", `path "auth/token/create" { capabilities = ["update"] }`)
	const chosen = `{"id": "my-token", "policies": ["maker"]}`
	if made(s, "", "auth/token/create", chosen) != "my-token" || lookupSelf(s, "my-token") == nil {
		t.Fatal("the token is another")
	}
	for _, x := range [][4]string{
		{"", "", chosen, "duplicate"},
		{"my-token", "", `{"id": "other"}`, "sudo"},
		{"", "a/", `{"id": "other"}`, "root namespace"},
		{"", "", `{"id": "a.b"}`, "dots"},
		{"", "", `{"id": "cvb_x"}`, "cvs_"},
		{"", "", `{"id": "other", "type": "batch", "policies": ["maker"]}`, "batch"},
	} {
		if _, err := s.As(x[0], engine.Write, x[1]+"auth/token/create", x[2]); !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), x[3]) {
			t.Errorf("%s: %v", x[2], err)
		}
	}
	child := made(s, "my-token", "auth/token/create", `{"type": "batch"}`)
	s.Op(engine.Write, "auth/token/revoke", `{"token": "my-token"}`)
	if lookupSelf(s, "my-token") != nil {
		t.Error("it is not revoked")
	}
	made(s, "", "auth/token/create", chosen)
	if lookupSelf(s, "my-token") == nil || lookupSelf(s, child) != nil {
		t.Error("a new token with the same id does not work, or brings back what ended with the old one")
	}
}

func TestTokensAreRevokedByPathSuffix(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	var tokens []string
	for _, suffix := range []string{"rev-1", "rev-2"} {
		s.Op(engine.Write, "auth/token/roles/web", `{"allowed_policies": "web", "path_suffix": "`+suffix+`"}`)
		tokens = append(tokens, made(s, "", "auth/token/create/web", `{}`), made(s, "", "auth/token/create/web", `{"type": "batch"}`))
	}
	if _, err := s.As("", engine.Write, "auth/token/roles/web", `{"path_suffix": "a..b"}`); !fault.Is(err, fault.Invalid) {
		t.Errorf("a suffix with two dots: %v", err)
	}
	s.Op(engine.Write, "sys/leases/revoke-prefix/auth/token/create/web/rev-1", "")
	alive(s, false, tokens[:2]...)
	if err := s.Core.Sweep(t.Context(), "tokens"); err != nil {
		t.Fatal(err)
	}
	alive(s, true, tokens[2:]...)
	s.Op(engine.Write, "sys/leases/revoke-prefix/auth/token/create/web", "")
	alive(s, false, tokens...)
}
