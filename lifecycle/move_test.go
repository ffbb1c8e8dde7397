package lifecycle_test

import (
	"bytes"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func moveSecret(s *scenario.Stage, in *conclavev1.MoveSecretRequest) *conclavev1.MoveSecretResponse {
	s.Helper()
	return s.Must(engine.Write, "sys/move", in).(*conclavev1.MoveSecretResponse)
}

func TestMoveKeepsAgesAndReaders(t *testing.T) {
	t.Parallel()
	for _, class := range []string{"", `"class": "variables"`} {
		for _, history := range []bool{false, true} {
			s := scenario.NewIncident(t)
			changed := func(path string) time.Time {
				return s.Must(engine.Read, "sys/inventory", &conclavev1.InventoryRequest{Path: path}).(*conclavev1.Inventory).Credentials[0].Changed.AsTime()
			}
			s.Write("secret/metadata/ci/env", "{%s}", class)
			s.Write("secret/data/ci/env", `{"data": {"DB_PASSWORD": "the-first-one", "API_KEY": "the-second-one"}}`)
			oldest := changed("secret/ci/env")
			s.Advance(time.Hour)
			s.Op(engine.Patch, "secret/data/ci/env", `{"data": {"API_KEY": "the-third-one"}}`)
			reader := s.NamedToken("reader", "ci")
			s.Served(reader.Token, "ci/env")
			s.Services.Readers.HandOver(t.Context())
			s.Advance(time.Hour)

			out := moveSecret(s.Stage, &conclavev1.MoveSecretRequest{From: "secret/ci/env", To: "secret/web/env", AllVersions: history})
			if (out.Version.Version == 2) != history || fmt.Sprint(out.LeftBehind) != "[the rotation policy ci]" {
				t.Errorf("got %v", out)
			}
			s.Rejects(engine.Read, "secret/data/ci/env", `{"version": 1}`, "deleted")
			if got := scenario.DescribeTargets(s.PlanOf("token="+reader.Accessor).Targets, false); !strings.Contains(got, "secret/web/env") {
				t.Errorf("the plan for a reader has only %s", got)
			}
			s.Op(engine.Patch, "secret/data/web/env", `{"data": {"API_KEY": "the-fourth-one"}}`)
			if got := changed("secret/web/env"); !got.Equal(oldest) {
				t.Errorf("%s, history %t: the secret dates from %v, not %v", class, history, got, oldest)
			}
			if !strings.Contains(s.AuditText(), `"secret/delete/ci/env"`) {
				t.Error("the audit log lacks the deletion of the source")
			}
		}
	}
}

func TestMoveKeepsAllRequirements(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	alice, approvers := s.Person("alice"), []*coretest.Stage{s.Person("bob"), s.Person("carol")}
	s.Store("prod/root", "first")
	s.Store("apps/other", "first")
	s.Op(engine.Write, "sys/approval-requirements/secret/prod", `{"approvers": ["bob"], "protect": true}`)
	s.Op(engine.Write, "sys/approval-requirements/secret/prod/root", `{"approvers": ["carol"]}`)
	approved := func(to string) string {
		r := alice.Request(engine.Write, "sys/move", &conclavev1.MoveSecretRequest{From: "secret/prod/root", To: to})
		r.Approval.Mode = approval.Wrap
		out, err := s.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		path := "sys/approvals/" + out.(*conclavev1.WrapInfo).Accessor
		for _, person := range approvers {
			if shown := fmt.Sprint(person.JSON(engine.Read, path, "")); !strings.Contains(shown, to) {
				t.Errorf("the approver does not see the destination: %s", shown)
			}
			person.JSON(engine.Write, path+"/approve", "{}")
		}
		return path + "/run"
	}
	alice.Rejects(engine.Write, approved("secret/apps"), "{}", "also a directory")
	run := approved("secret/moved")
	if shown := fmt.Sprint(alice.JSON(engine.Read, strings.TrimSuffix(run, "/run"), "")); !strings.Contains(shown, "given:1") {
		t.Errorf("the JSON lacks the number of approvals: %s", shown)
	}
	alice.JSON(engine.Write, run, "{}")
	s.Rejects(engine.Read, "secret/data/moved", "", "1 of bob and 1 of carol")
	s.Rejects(engine.Delete, "secret/metadata/moved", "", "requires approval")
}

func TestMoveNeedsThePermissionsOfItsRequests(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Store("a", "first")
	const input = `{"from": "secret/a", "to": "secret/b"}`
	needed := map[string]string{"metadata/a": "read", "data/a": "read", "delete/a": "update", "data/b": "create"}
	without := func(missing string) *scenario.Stage {
		var rules strings.Builder
		rules.WriteString(`path "sys/*" { capabilities = ["deny"] }` + "\n")
		for path, capability := range needed {
			if path != missing {
				fmt.Fprintf(&rules, "path \"secret/%s\" { capabilities = [%q] }\n", path, capability)
			}
		}
		s.Policy("mover", rules.String())
		return s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"mover"}}).Token)
	}
	for path := range needed {
		without(path).Rejects(engine.Write, "sys/move", input, "secret/"+path)
	}
	for _, from := range []string{"secret/missing", "nowhere/a", "sys/mounts"} {
		if _, err := without("").Try(engine.Write, "sys/move", `{"from": "`+from+`", "to": "secret/b"}`); !fault.Is(err, fault.Denied) {
			t.Errorf("%s: got %v, want a denial", from, err)
		}
	}
	if _, err := s.WithToken("").Try(engine.Write, "sys/move", input); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("without a token: %v", err)
	}
	without("").Op(engine.Write, "sys/move", input)
}

func TestMoveOfALongHistory(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	value := func(version uint32) string { return strings.Repeat(fmt.Sprint(version), 1<<20) }
	for version := range uint32(7) {
		s.Must(engine.Write, "secret/data/a", scenario.Put("a", value(version)))
	}
	before := s.Node.Index()
	moveSecret(s, &conclavev1.MoveSecretRequest{From: "secret/a", To: "secret/b", AllVersions: true})
	if n := s.Node.Index() - before; n < 3 {
		t.Errorf("7 MiB took only %d transactions", n)
	}
	for version := range uint32(7) {
		out := s.Must(engine.Read, "secret/data/b", &conclavev1.GetRequest{Version: version + 1}).(*conclavev1.GetResponse)
		if string(out.Value.GetBinary()) != value(version) {
			t.Errorf("version %d differs", version+1)
		}
	}
}

func TestMoveKeepsMarks(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Store("a", "first")
	s.Rejects(engine.Write, "sys/rotation/rotate/secret/a", `{"compromised": true}`, "marked as compromised")
	s.Rejects(engine.Write, "sys/move", `{"from": "secret/a", "to": "secret/b"}`, "marked as compromised")
	s.Store("a", "second")
	moveSecret(s, &conclavev1.MoveSecretRequest{From: "secret/a", To: "secret/b", AllVersions: true})
	s.Store("b", "first")
	s.Rejects(engine.Write, "sys/move", `{"from": "secret/b", "to": "secret/c"}`, "marked as compromised")
}

func TestMoveKeepsAPauseAndWaitsForARotation(t *testing.T) {
	t.Parallel()
	s := scenario.NewIncident(t)
	s.Op(engine.Write, "sys/rotation/pause/secret/ci/dev", `{"paused": true}`)
	s.Write("sys/rotation/exceptions/secret/ci/dev", `{"reason": "a vendor", "expires": %q}`, s.Node.Now().Add(time.Hour).Format(time.RFC3339))
	out := moveSecret(s.Stage, &conclavev1.MoveSecretRequest{From: "secret/ci/dev", To: "secret/ci/moved"})
	if fmt.Sprint(out.LeftBehind) != "[the rotation exception]" || s.RotationState("ci/moved")["exception"] != nil {
		t.Errorf("the exception must remain at the source, and be named: %v", out)
	}
	if notes := fmt.Sprint(s.RotationState("ci/moved")["notes"]); !strings.Contains(notes, "paused") {
		t.Errorf("the moved secret has the notes %s", notes)
	}
	s.Op(engine.Write, "sys/rotation/rotate/secret/ci/prod", "")
	s.Rejects(engine.Write, "sys/move", `{"from": "secret/ci/prod", "to": "secret/ci/other"}`, "wait until it has finished")
}

// The route is open, and read a whole history before it knew the caller.
func TestMoveDecryptsNothingForUnauthorizedCallers(t *testing.T) {
	t.Parallel()
	s := scenario.NewIncident(t)
	s.Write("secret/data/a", `{"data": {"k": "the-canary"}}`)
	var opened atomic.Int32
	v, err := s.Services.Host.View()
	if err != nil {
		t.Fatal(err)
	}
	v.Observe(func(r *engine.Record) {
		if bytes.Contains(r.Value, []byte("the-canary")) {
			opened.Add(1)
		}
	})
	in := &conclavev1.MoveSecretRequest{From: "secret/a", To: "secret/b", AllVersions: true}
	for _, token := range []string{"", s.NamedToken("nobody", "default").Token} {
		r := s.Request(engine.Write, "sys/move", in)
		r.Token, r.Certificate = token, nil
		if _, err := s.Do(r); err == nil || opened.Load() != 0 {
			t.Errorf("the secret was decrypted %d times: %v", opened.Load(), err)
		}
	}
	if moveSecret(s.Stage, in); opened.Load() == 0 {
		t.Error("the observer does not see the secret")
	}
}
