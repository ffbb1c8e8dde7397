package govern_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func unusedOf(s *scenario.Stage, name string, others ...string) *conclavev1.UnusedPermissionsResponse {
	s.Helper()
	for in := (&conclavev1.UnusedPermissionsRequest{Others: others}); ; {
		out := s.Must(engine.Read, "sys/policies/unused/"+name, in).(*conclavev1.UnusedPermissionsResponse)
		if in.Continuation = out.Continuation; in.Continuation == "" {
			return out
		}
	}
}

func TestOnePassEqualsAReplayOfEachPolicy(t *testing.T) {
	t.Parallel()
	s, random := scenario.New(t).Unseal(), rand.New(rand.NewPCG(testsize.Seed(t), 0))
	pick := func(all ...string) string { return all[random.IntN(len(all))] }
	var names []string
	for i := range 12 {
		var text strings.Builder
		for range 4 {
			fmt.Fprintf(&text, "path \"secret/data/%s\" { capabilities = [%s] }\n", pick("*", "a/*", "+/x", "b/y", "a/x", "{{identity.entity.name}}/*"),
				pick(`"read"`, `"read", "create", "update"`, `"read", "delete"`, `"deny"`))
		}
		names = append(names, fmt.Sprint("p", i))
		s.Policy(names[i], text.String())
	}
	for range testsize.Rounds(200, 15) {
		token := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{pick(names...), pick(names...), pick(names...)}}).Token
		for range 10 {
			verb, input := engine.Verb(pick("read", "delete", "write")), ""
			if verb == engine.Write {
				input = `{"data": {"a": "b"}}`
			}
			_, _ = s.As(token, verb, "secret/data/"+pick("a", "b", "c")+pick("/x", "/y"), input)
		}
	}
	old := &audit.Record{Time: time.Now(), Kind: audit.Request, ID: "old", Verb: "read", Path: "secret/data/x", Identity: audit.Identity{Kind: "token"}, Decision: "allowed"}
	if _, err := s.AuditLog.Append(old); err != nil {
		t.Fatal(err)
	}
	s.Op(engine.Read, "sys/mounts", "")
	all, replayed := unusedOf(s, names[0], append(names, "missing")...), uint64(0)
	if len(all.Others) != len(names)-1 {
		t.Fatalf("one pass has examined %d other policies", len(all.Others))
	}
	for _, got := range append(all.Others, &conclavev1.UnusedOfPolicy{Name: names[0], Rules: all.Rules, Coverage: all.Coverage}) {
		alone := unusedOf(s, got.Name)
		alone.Coverage.Since, alone.Coverage.Until, replayed = all.Coverage.Since, all.Coverage.Until, replayed+got.Coverage.Replayed
		if want := (&conclavev1.UnusedOfPolicy{Name: got.Name, Rules: alone.Rules, Coverage: alone.Coverage}); !proto.Equal(got, want) {
			t.Errorf("got %v\nwant %v", got, want)
		}
	}
	if replayed < 300 {
		t.Errorf("only %d requests were replayed", replayed)
	}

	s.Policy("auditor", `path "sys/audit-search" { capabilities = ["read", "sudo"] }
		path "sys/policies/unused/p1*" { capabilities = ["read"] }
		path "sys/policies/unused/p11" { capabilities = ["deny"] }`)
	auditor := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"auditor"}}).Token)
	if others := unusedOf(auditor, "p1", names...).Others; len(others) != 1 || others[0].Name != "p10" {
		t.Errorf("a caller who may examine p1 and p10 gets %v", others)
	}
}

// An ACL has copies of the rules that a limited role would hide, and their use was not counted.
func TestAPermissionBehindALimitedRoleIsUsed(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Policy("wide", `path "secret/data/*" { capabilities = ["create", "delete"] }`)
	s.CommitDirectly(func(tx *state.Tx) error {
		return state.Write(tx, access.PoliciesPrefix+"limited", &peerv1.PolicyRecord{Text: `path "secret/data/a/*" { capabilities = ["read"] }`, Additive: true}, 0)
	})
	s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"wide", "limited"}}).Token).Op(engine.Write, "secret/data/a/x", `{"data": {"a": "b"}}`)
	if rules := unusedOf(s, "wide").Rules; len(rules) != 1 || fmt.Sprint(rules[0].Used) != "[create]" {
		t.Errorf("the unused rules are %v", rules)
	}
}
