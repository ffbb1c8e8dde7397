package core_test

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testidp"
)

func TestWrappedAnswerIsReadOnce(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Must(engine.Write, "secret/data/app", scenario.Put("app", "v"))
	info := s.WrapResponse(time.Minute)
	if info.CreationPath != "secret/data/app" {
		t.Fatalf("the answer says it comes from %q", info.CreationPath)
	}
	var successes atomic.Int32
	var group sync.WaitGroup
	for range 8 {
		group.Go(func() {
			if v, err := s.Unwrap(info.Token); err == nil && v == "v" {
				successes.Add(1)
			} else if !fault.Is(err, fault.NotFound) {
				t.Error(v, err)
			}
		})
	}
	group.Wait()
	if successes.Load() != 1 {
		t.Fatalf("%d of 8 callers have read the answer", successes.Load())
	}
	late := s.WrapResponse(time.Minute)
	s.Node.Clock = s.Node.Clock.Add(2 * time.Minute)
	if _, err := s.Unwrap(late.Token); !fault.Is(err, fault.NotFound) {
		t.Fatalf("an expired answer: %v", err)
	}
}

// A wrapped answer is looked for in one namespace. Who called another one was told that somebody
// else has read it, and had a secret changed that nobody knows.
func TestUnwrappingInAnotherNamespace(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Must(engine.Write, "secret/data/app", scenario.Put("app", "v"))
	token, team := s.WrapResponse(time.Minute).Token, s.NewNamespace("team")
	if _, err := team.Unwrap(token); !fault.Is(err, fault.NotFound) || !strings.Contains(err.Error(), "or belongs to another namespace") {
		t.Errorf("in another namespace: %v", err)
	}
	if v, err := s.Unwrap(token); err != nil || v != "v" {
		t.Errorf("after that: %q, %v", v, err)
	}
}

// TestStrangersWrapNothing asks for what anybody gets, to be kept. Wrapping stores the answer of
// any call, also of those that need no identity.
func TestStrangersWrapNothing(t *testing.T) {
	t.Parallel()
	s, idp := scenario.New(t).Unseal(), testidp.New(t)
	const back = "http://localhost:8250/oidc/callback"
	s.Must(engine.Write, "sys/auth/jwt", &conclavev1.EnableAuthMethodRequest{Type: "jwt"})
	s.Must(engine.Write, "auth/jwt/config", &conclavev1.JWTConfig{OidcDiscoveryUrl: idp.URL, OidcClientId: idp.Client, AllowLoopback: true})
	s.Must(engine.Write, "auth/jwt/role/app", &conclavev1.JWTRole{UserClaim: "sub", AllowedRedirectUris: []string{back}})
	before := s.Node.FSM.State().Len()
	r := s.Request(engine.Write, "auth/jwt/oidc/auth_url", &conclavev1.OIDCAuthURLRequest{Role: "app", RedirectUri: back})
	r.Certificate = nil
	if _, err := s.Do(r); err != nil {
		t.Fatal(fault.Detail(err))
	}
	r.WrapTTL = time.Hour
	if _, err := s.Do(r); !fault.Is(err, fault.Unauthenticated) || s.Node.FSM.State().Len() != before {
		t.Errorf("a stranger's answer is kept: %v", err)
	}
	s.Must(engine.Write, "sys/auth/approle", &conclavev1.EnableAuthMethodRequest{Type: "approle"})
	s.Must(engine.Write, "auth/approle/role/app", &conclavev1.AppRole{RoleId: "app"})
	s.Must(engine.Write, "auth/approle/role/app/custom-secret-id", &conclavev1.AppRoleSecretIDRequest{SecretId: "s"})
	r = s.Request(engine.Write, "auth/approle/login", &conclavev1.AppRoleLoginRequest{RoleId: "app", SecretId: "s"})
	r.Certificate, r.WrapTTL = nil, time.Hour
	if _, err := s.Do(r); err != nil {
		t.Errorf("the token of a login: %v", err)
	}
}

// It is in the namespace of its token, not in that of the call. There it looked like that of an
// expired token, and was removed.
func TestCubbyholeBelongsToItsToken(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	mine, yours := s.By(s.Token(&conclavev1.CreateTokenRequest{}).Token), s.By(s.Token(&conclavev1.CreateTokenRequest{}).Token)
	mine.Must(engine.Write, "cubbyhole/a/b", &conclavev1.Json{Object: []byte(`{"k":"v"}`)})
	if out := mine.Must(engine.Read, "cubbyhole/a/b", &conclavev1.Json{}).(*conclavev1.Json); string(out.Object) != `{"k":"v"}` {
		t.Fatal("the object is not as it was written")
	}
	if _, err := yours.Do(yours.Request(engine.Read, "cubbyhole/a/b", &conclavev1.Json{})); !fault.Is(err, fault.NotFound) {
		t.Fatalf("another token looks into a cubbyhole: %v", err)
	}
	if _, err := mine.Do(mine.Request(engine.Write, "cubbyhole/a", &conclavev1.Json{Object: []byte(`[1]`)})); !fault.Is(err, fault.Invalid) {
		t.Fatalf("what is no object: %v", err)
	}

	// It is one and the same in every namespace that the token works in, and lasts as long as the
	// token.
	s.Must(engine.Write, "sys/namespaces/team", &conclavev1.CreateNamespaceRequest{})
	above := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"root"}}).Token)
	below := *above
	below.Namespace = "team"
	below.Must(engine.Write, "cubbyhole/a/b", &conclavev1.Json{Object: []byte(`{"k":"v"}`)})
	for _, at := range []*scenario.Stage{above, &below} {
		if keys := at.Must(engine.List, "cubbyhole/a", new(conclavev1.NamesRequest)).(*conclavev1.NameList).Keys; !slices.Equal(keys, []string{"b"}) {
			t.Errorf("in the namespace %q there is %v", at.Namespace, keys)
		}
	}
}

// Input that was never a token got the advice to rotate the secret.
func TestOnlyAUsedWrappingTokenSuggestsInterception(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Must(engine.Write, "secret/data/app", scenario.Put("app", "v"))
	used := s.WrapResponse(time.Minute).Token
	if _, err := s.Unwrap(used); err != nil {
		t.Fatal(err)
	}
	for text, alarming := range map[string]bool{used: true, "abc": false, used[:len(used)-1]: false} {
		_, err := s.Unwrap(text)
		if !fault.Is(err, fault.NotFound) || !strings.HasPrefix(err.Error(), "wrapping token is not valid or does not exist") ||
			strings.Contains(err.Error(), "rotate the secret") != alarming {
			t.Errorf("input of %d bytes: %v", len(text), err)
		}
	}
}
