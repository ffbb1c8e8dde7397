package core_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// away makes changes that this node learns of by a snapshot.
func away(s *scenario.Stage, change func()) {
	own, leader := s.Node.FSM, fsm.New(fsm.Options{})
	scenario.CopyState(s, own, leader)
	s.Node.FSM = leader
	change()
	s.Node.FSM = own
	scenario.CopyState(s, leader, own)
}

// What is kept of policies and groups belongs to the revision of their last change, and a deletion
// leaves none in a snapshot.
func TestRightsEndByASnapshot(t *testing.T) {
	t.Parallel()
	for what, path := range map[string]string{"policy": "sys/policies/acl/dev", "group": "identity/group/name/developers"} {
		t.Run(what, func(t *testing.T) {
			s := scenario.NewWithPeople(t)
			token, id := s.Login("staff", `{"name": "alice"}`)
			s.Op(engine.Write, "identity/group", fmt.Sprintf(`{"name": "developers", "policies": "dev", "member_entity_ids": %q}`, id))
			s.Policy("last", `path "x" { capabilities = ["read"] }`)
			s.Op(engine.Write, "identity/group", `{"name": "last"}`)
			if !s.CanRead(token, "dev/x") {
				t.Fatal("a member of the group does not read")
			}
			away(s, func() { s.Op(engine.Delete, path, "") })
			if s.CanRead(token, "dev/x") {
				t.Errorf("a deleted %s still lets its holder read", what)
			}
		})
	}
}

// A write that was computed before its caller's right has ended must not be committed after it. The
// write depended on the caller's own records, and not on all others that say what a caller may do.
func TestEndOfRightOvertakesWrite(t *testing.T) {
	t.Parallel()
	const writes = `path "secret/data/*" { capabilities = ["create", "update"] }`
	for _, tt := range []struct {
		what, caller, verb, path, input string
	}{
		{"the policy is changed", "token", "write", "sys/policies/acl/app", `{"policy": "path \"secret/data/app\" { capabilities = [\"deny\"] }"}`},
		{"the policy is deleted", "token", "delete", "sys/policies/acl/app", ""},
		{"the policy of a certificate is deleted", "certificate", "delete", "sys/policies/acl/app", ""},
		{"the policy of a batch token is deleted", "batch", "delete", "sys/policies/acl/app", ""},
		{"a missing policy is written, and forbids", "token", "write", "sys/policies/acl/missing", `{"policy": "path \"secret/data/app\" { capabilities = [\"deny\"] }"}`},
		{"the tokens of a token role are revoked", "token", "write", "sys/leases/revoke-prefix/auth/token/roles/app", ""},
		{"the token role is deleted", "token", "delete", "auth/token/roles/app", ""},
		{"the role of a batch token is deleted", "batch", "delete", "auth/token/roles/app", ""},
		{"the role of the token's maker is deleted", "child", "delete", "auth/token/roles/app", ""},
		{"the tokens of an auth method are revoked", "person", "write", "sys/leases/revoke-prefix/auth/staff", ""},
		{"the auth method is removed", "person", "delete", "sys/auth/staff", ""},
		{"the auth method above the namespace is removed", "person above", "delete", "sys/auth/staff", ""},
		{"the group is deleted", "person", "delete", "identity/group/name/crew", ""},
		{"the group loses its member", "person", "write", "identity/group/name/crew", `{"member_entity_ids": []}`},
		{"the group loses its policy", "person", "write", "identity/group/name/crew", `{"policies": []}`},
		{"another group forbids", "person", "write", "identity/group/name/late", `{"policies": "never", "member_entity_ids": "ENTITY"}`},
		{"the entity is disabled", "person", "write", "identity/entity/id/ENTITY", `{"disabled": true}`},
		{"the entity is deleted", "person", "delete", "identity/entity/id/ENTITY", ""},
	} {
		t.Run(tt.what, func(t *testing.T) {
			s := scenario.NewWithPeople(t)
			s.Policy("app", writes)
			s.Policy("never", `path "secret/data/app" { capabilities = ["deny"] }`)
			s.Policy("maker", `path "auth/token/create" { capabilities = ["update"] }`)
			s.Op(engine.Write, "auth/token/roles/app", `{"allowed_policies": "app,missing,maker"}`)
			by, entity := s, ""
			switch tt.caller {
			case "certificate":
				issued := s.Must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
					Name: "app", Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: scenario.CSR(t), Policies: []string{"app"},
				}).(*conclavev1.IssueCertificateResponse)
				holder := *s
				holder.Operator = scenario.Certificate(t, issued.Certificate)
				by = &holder
			case "person", "person above":
				var token string
				token, entity = s.Login("staff", `{"name": "alice"}`)
				s.Op(engine.Write, "identity/group/name/crew", fmt.Sprintf(`{"policies": "app", "member_entity_ids": %q}`, entity))
				by = s.By(token)
				if tt.caller == "person above" {
					s.NewNamespace("team")
					s.Policy("app", strings.ReplaceAll(writes, "secret", "team/secret"))
					by = by.In("team")
				}
			default:
				in := &conclavev1.CreateTokenRequest{Policies: []string{"app", "missing", "maker"}}
				if tt.caller == "batch" {
					in.Type = "batch"
				}
				by = s.By(s.Must(engine.Write, "auth/token/create/app", in).(*conclavev1.LoginResponse).Token)
				if tt.caller == "child" {
					by = s.By(by.Token(new(conclavev1.CreateTokenRequest)).Token)
				}
			}
			by.Must(engine.Write, "secret/data/app", scenario.Put("app", "early"))
			s.Node.BeforeCommit = func() {
				s.Op(engine.Verb(tt.verb), strings.ReplaceAll(tt.path, "ENTITY", entity), strings.ReplaceAll(tt.input, "ENTITY", entity))
			}
			if _, err := by.Do(by.Request(engine.Write, "secret/data/app", scenario.Put("app", "late"))); err == nil {
				t.Error("the write is committed after the right has ended")
			}
		})
	}
}

// Whoever changes a policy gets in the way of all writes that were computed before. They try again
// at once: in a row, as those who change one record do, each would wait for the commit of the last.
func TestWritesAreNotHeldUpByEachOtherAfterAPolicy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		write := func(path string) {
			if _, _, err := s.Core.Do(ctx, s.Request(engine.Write, "secret/data/"+path, scenario.Put(path, "v"))); err != nil {
				t.Errorf("%s: %v", path, err)
			}
		}
		change := func() { s.Policy("app", `path "x" { capabilities = ["read"] }`) }
		s.Node.BeforeCommit = func() {
			change()
			s.Node.BeforeCommit = func() { // the first write is on its way again
				s.Node.BeforeCommit = change
				write("second")
			}
		}
		write("first")
	})
}

// Tokens looked for the records of their makers' tokens, which are there until they are swept, and
// not for what had ended these.
func TestTokensEndWithTheOriginOfTheirMakers(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Policy("maker", `path "auth/token/create" { capabilities = ["update"] }`)
	s.Op(engine.Write, "auth/token/roles/ci", `{"allowed_policies": "maker"}`)
	made := func() *conclavev1.LoginResponse {
		return s.Must(engine.Write, "auth/token/create/ci", new(conclavev1.CreateTokenRequest)).(*conclavev1.LoginResponse)
	}
	parent := made()
	child := s.By(parent.Token).Token(new(conclavev1.CreateTokenRequest))
	batch := s.By(child.Token).Token(&conclavev1.CreateTokenRequest{Type: "batch"})
	s.ExpectTokens(true, parent.Token, child.Token, batch.Token)
	s.Op(engine.Write, "sys/leases/revoke-prefix/auth/token/roles/ci", "")
	s.ExpectTokens(false, parent.Token, child.Token, batch.Token)

	if _, err := s.As("", engine.Write, "auth/token/revoke-orphan", fmt.Sprintf(`{"accessor": %q}`, parent.Accessor)); !fault.Is(err, fault.NotFound) {
		t.Errorf("a token that has ended lets others go: %v", err)
	}
	s.ExpectTokens(false, child.Token, batch.Token)
	s.ExpectTokens(true, s.By(made().Token).Token(new(conclavev1.CreateTokenRequest)).Token)
}

// What ends tokens is a mark, which was removed by its time alone. A namespace that had been sealed
// for longer had its revoked tokens still, and they worked again.
func TestRevokedTokensDoNotComeBack(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	team, shares := s.NewNamespace("team"), s.NamespaceShares("team")
	team.Op(engine.Write, "sys/auth/approle", `{"type": "approle", "config": {"max_lease_ttl": "2160h"}}`)
	made := func(terms string) string {
		return scenario.Service{Stage: team}.LoginWithRole(`{"role_id": "ci", "bind_secret_id": false, "secret_id_bound_cidrs": "10.0.0.0/8", ` + terms + `}`).Token
	}
	sweep := func(jobs ...string) {
		for _, job := range jobs {
			if err := s.Core.Sweep(t.Context(), job); err != nil {
				t.Fatal(err)
			}
		}
	}
	token, batch := made(`"token_period": "2160h"`), made(`"token_period": 0, "token_type": "batch"`)
	team.ExpectTokens(true, token, batch)
	team.Op(engine.Write, "sys/leases/revoke-prefix/auth/approle", "")
	team.ExpectTokens(false, token, batch)
	s.SealNamespace("team")
	s.Node.Clock = s.Node.Clock.Add(35 * 24 * time.Hour)
	for _, share := range shares[:2] {
		if _, err := s.UnsealNamespace("team", share); err != nil {
			t.Fatal(err)
		}
	}
	sweep("tidy")
	team.ExpectTokens(false, token, batch)
	before := s.Node.FSM.State().Len()
	sweep("tokens", "tidy")
	team.ExpectTokens(false, token, batch)
	sweep("tokens", "tokens", "tidy")
	team.ExpectTokens(false, token, batch)
	if left := before - s.Node.FSM.State().Len(); left != 2 {
		t.Errorf("%d records are removed, want the token and the mark", left)
	}
}

// Nobody knows of batch tokens, so the mark stays as long as one of them can live.
func TestMarkOutlivesBatchTokens(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "auth/token/roles/job", `{"allowed_policies": "default", "token_type": "batch", "orphan": true}`)
	batch := s.Must(engine.Write, "auth/token/create/job", new(conclavev1.CreateTokenRequest)).(*conclavev1.LoginResponse).Token
	s.Op(engine.Write, "sys/leases/revoke-prefix/auth/token/roles/job", "")
	for range 32 {
		for _, job := range []string{"tokens", "tidy"} {
			if err := s.Core.Sweep(t.Context(), job); err != nil {
				t.Fatal(err)
			}
		}
		s.ExpectTokens(false, batch)
		s.Node.Clock = s.Node.Clock.Add(24 * time.Hour)
	}
}
