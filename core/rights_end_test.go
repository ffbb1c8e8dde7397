package core_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// away makes changes that this node learns of by a snapshot.
func (s *stage) away(change func()) {
	own, leader := s.node.fsm, fsm.New(fsm.Options{})
	copyState(s, own, leader)
	s.node.FSM = leader
	change()
	s.node.FSM = own
	copyState(s, leader, own)
}

// What is kept of policies and groups belongs to the revision of their last change, and a deletion
// leaves none in a snapshot.
func TestRightsEndByASnapshot(t *testing.T) {
	t.Parallel()
	for what, path := range map[string]string{"policy": "sys/policies/acl/dev", "group": "identity/group/name/developers"} {
		t.Run(what, func(t *testing.T) {
			s := people(t)
			token, id := s.login("staff", `{"name": "alice"}`)
			s.op(engine.Write, "identity/group", fmt.Sprintf(`{"name": "developers", "policies": "dev", "member_entity_ids": %q}`, id))
			s.policy("last", `path "x" { capabilities = ["read"] }`)
			s.op(engine.Write, "identity/group", `{"name": "last"}`)
			if !s.reads(token, "dev/x") {
				t.Fatal("a member of the group does not read")
			}
			s.away(func() { s.op(engine.Delete, path, "") })
			if s.reads(token, "dev/x") {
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
			s := people(t)
			s.policy("app", writes)
			s.policy("never", `path "secret/data/app" { capabilities = ["deny"] }`)
			s.policy("maker", `path "auth/token/create" { capabilities = ["update"] }`)
			s.op(engine.Write, "auth/token/roles/app", `{"allowed_policies": "app,missing,maker"}`)
			by, entity := s, ""
			switch tt.caller {
			case "certificate":
				issued := s.must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
					Name: "app", Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: request(t), Policies: []string{"app"},
				}).(*conclavev1.IssueCertificateResponse)
				holder := *s
				holder.Operator = parse(t, issued.Certificate)
				by = &holder
			case "person", "person above":
				var token string
				token, entity = s.login("staff", `{"name": "alice"}`)
				s.op(engine.Write, "identity/group/name/crew", fmt.Sprintf(`{"policies": "app", "member_entity_ids": %q}`, entity))
				by = s.by(token)
				if tt.caller == "person above" {
					s.tenant("team")
					s.policy("app", strings.ReplaceAll(writes, "secret", "team/secret"))
					by = by.in("team")
				}
			default:
				in := &conclavev1.CreateTokenRequest{Policies: []string{"app", "missing", "maker"}}
				if tt.caller == "batch" {
					in.Type = "batch"
				}
				by = s.by(s.must(engine.Write, "auth/token/create/app", in).(*conclavev1.LoginResponse).Token)
				if tt.caller == "child" {
					by = s.by(by.token(new(conclavev1.CreateTokenRequest)).Token)
				}
			}
			by.must(engine.Write, "secret/data/app", put("app", "early"))
			s.node.before = func() {
				s.op(engine.Verb(tt.verb), strings.ReplaceAll(tt.path, "ENTITY", entity), strings.ReplaceAll(tt.input, "ENTITY", entity))
			}
			if _, err := by.do(by.request(engine.Write, "secret/data/app", put("app", "late"))); err == nil {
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
		s := setUp(t).unseal()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		write := func(path string) {
			if _, _, err := s.core.Do(ctx, s.request(engine.Write, "secret/data/"+path, put(path, "v"))); err != nil {
				t.Errorf("%s: %v", path, err)
			}
		}
		change := func() { s.policy("app", `path "x" { capabilities = ["read"] }`) }
		s.node.before = func() {
			change()
			s.node.before = func() { // the first write is on its way again
				s.node.before = change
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
	s := setUp(t).unseal()
	s.policy("maker", `path "auth/token/create" { capabilities = ["update"] }`)
	s.op(engine.Write, "auth/token/roles/ci", `{"allowed_policies": "maker"}`)
	made := func() *conclavev1.LoginResponse {
		return s.must(engine.Write, "auth/token/create/ci", new(conclavev1.CreateTokenRequest)).(*conclavev1.LoginResponse)
	}
	parent := made()
	child := s.by(parent.Token).token(new(conclavev1.CreateTokenRequest))
	batch := s.by(child.Token).token(&conclavev1.CreateTokenRequest{Type: "batch"})
	s.alive(true, parent.Token, child.Token, batch.Token)
	s.op(engine.Write, "sys/leases/revoke-prefix/auth/token/roles/ci", "")
	s.alive(false, parent.Token, child.Token, batch.Token)

	if _, err := s.as("", engine.Write, "auth/token/revoke-orphan", fmt.Sprintf(`{"accessor": %q}`, parent.Accessor)); !fault.Is(err, fault.NotFound) {
		t.Errorf("a token that has ended lets others go: %v", err)
	}
	s.alive(false, child.Token, batch.Token)
	s.alive(true, s.by(made().Token).token(new(conclavev1.CreateTokenRequest)).Token)
}

// What ends tokens is a mark, which was removed by its time alone. A namespace that had been sealed
// for longer had its revoked tokens still, and they worked again.
func TestRevokedTokensDoNotComeBack(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	team, shares := s.tenant("team"), s.shares("team")
	team.op(engine.Write, "sys/auth/approle", `{"type": "approle", "config": {"max_lease_ttl": "2160h"}}`)
	made := func(terms string) string {
		return service{team}.login(`{"role_id": "ci", "bind_secret_id": false, "secret_id_bound_cidrs": "10.0.0.0/8", ` + terms + `}`).Token
	}
	sweep := func(jobs ...string) {
		for _, job := range jobs {
			if err := s.core.Sweep(t.Context(), job); err != nil {
				t.Fatal(err)
			}
		}
	}
	token, batch := made(`"token_period": "2160h"`), made(`"token_period": 0, "token_type": "batch"`)
	team.alive(true, token, batch)
	team.op(engine.Write, "sys/leases/revoke-prefix/auth/approle", "")
	team.alive(false, token, batch)
	s.seal("team")
	s.node.clock = s.node.clock.Add(35 * 24 * time.Hour)
	for _, share := range shares[:2] {
		if _, err := s.share("team", share); err != nil {
			t.Fatal(err)
		}
	}
	sweep("tidy")
	team.alive(false, token, batch)
	before := s.node.fsm.State().Len()
	sweep("tokens", "tidy")
	team.alive(false, token, batch)
	sweep("tokens", "tokens", "tidy")
	team.alive(false, token, batch)
	if left := before - s.node.fsm.State().Len(); left != 2 {
		t.Errorf("%d records are removed, want the token and the mark", left)
	}
}

// Nobody knows of batch tokens, so the mark stays as long as one of them can live.
func TestMarkOutlivesBatchTokens(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.op(engine.Write, "auth/token/roles/job", `{"allowed_policies": "default", "token_type": "batch", "orphan": true}`)
	batch := s.must(engine.Write, "auth/token/create/job", new(conclavev1.CreateTokenRequest)).(*conclavev1.LoginResponse).Token
	s.op(engine.Write, "sys/leases/revoke-prefix/auth/token/roles/job", "")
	for range 32 {
		for _, job := range []string{"tokens", "tidy"} {
			if err := s.core.Sweep(t.Context(), job); err != nil {
				t.Fatal(err)
			}
		}
		s.alive(false, batch)
		s.node.clock = s.node.clock.Add(24 * time.Hour)
	}
}
