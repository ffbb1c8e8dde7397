package govern_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

// populate returns tokens by their names: ann of the group ci with a child and a batch token, a
// workload, a runner of a role, and web.
func populate(r *scenario.Incident) map[string]string {
	r.Op(engine.Write, "sys/auth/dir", `{"type": "dir"}`)
	r.Op(engine.Write, "sys/auth/approle", `{"type": "approle"}`)
	r.Op(engine.Write, "auth/approle/role/runner", `{"role_id": "runner-id", "token_policies": "ci"}`)
	login := func(method, from, input string) *conclavev1.LoginResponse {
		request := r.Request(engine.Write, "auth/"+method+"/login", &conclavev1.CallRequest{Input: []byte(input)})
		request.Remote = from + ":1"
		out, err := r.Do(request)
		if err != nil {
			r.Fatal(err)
		}
		return out.(*conclavev1.LoginResponse)
	}
	ann := login("dir", "10.1.0.1", `{"name": "ann", "policies": "ci"}`)
	r.Op(engine.Write, "identity/entity/id/"+ann.EntityId, `{"name": "ann"}`)
	r.Op(engine.Write, "identity/group/name/ci", `{"member_entity_ids": ["`+ann.EntityId+`"]}`)
	id := r.Op(engine.Write, "auth/approle/role/runner/secret-id", `{}`).Text("secret_id")
	tokens := map[string]string{
		"ann":      ann.Token,
		"child":    r.By(ann.Token).Token(&conclavev1.CreateTokenRequest{DisplayName: "child"}).Token,
		"batch":    r.By(ann.Token).Token(&conclavev1.CreateTokenRequest{Type: "batch"}).Token,
		"workload": login("dir", "10.2.0.1", `{"name": "spiffe://x/ci/a", "policies": "ci"}`).Token,
		"runner":   login("approle", "10.2.0.2", `{"role_id": "runner-id", "secret_id": "`+id+`"}`).Token,
		"web":      r.Carol.Token(&conclavev1.CreateTokenRequest{DisplayName: "web", Policies: []string{"web"}}).Token,
	}
	r.Served(tokens["runner"], "ci/dev")
	r.Services.Readers.HandOver(r.Context())
	return tokens
}

func refused(r *scenario.Incident, tokens map[string]string) string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(tokens)) {
		if _, err := r.By(tokens[name]).Lookup(); err != nil {
			all = append(all, name)
		}
	}
	return strings.Join(all, " ")
}

// The plan, the cut-off before anything is removed, and what stays revoked all agree.
func TestSelectors(t *testing.T) {
	t.Parallel()
	const ci, ann = " secret/ci/dev secret/ci/prod", "ann batch child"
	for selector, want := range map[string]struct{ plan, refused string }{
		"entity=ann":                          {"ann child entity" + ci, ann},
		"alias=Ann":                           {"ann child entity" + ci, ann},
		"group=ci environment=prod":           {"ann child entity secret/ci/prod", ann},
		"token=ACCESSOR":                      {"ann child entity" + ci, ann},
		"network=10.1.0.0/16":                 {"ann child" + ci, ann},
		"group=ci network=10.2.0.0/16":        {"", ""},
		"spiffe=spiffe://x/ci":                {"entity" + ci + " spiffe://x/ci/a", "workload"},
		"spiffe=spiffe://x/c":                 {"", ""},
		"alias=runner-id":                     {"entity runner secret-id" + ci, "runner"},
		"role=auth/approle/role/runner":       {"auth/approle/role/runner runner secret-id" + ci, "runner"},
		"mount=auth/approle":                  {"auth/approle auth/approle/role/runner runner secret-id" + ci, "runner"},
		"certificate=car* owner=web":          {"carol secret/web/dev secret/web/prod web", "web"},
		"read=secret/ci/dev since=2020-01-01": {"entity runner" + ci, "runner"},
		"read=secret/ci/dev since=2120-01-01": {"", ""},
		"path=secret/ci/* class=password":     {ci[1:], ""},
		"sensitivity=high":                    {"", ""},
	} {
		t.Run(selector, func(t *testing.T) {
			t.Parallel()
			r := scenario.NewIncident(t, coretest.Directory("dir", false))
			tokens := populate(r)
			selector := strings.Replace(selector, "ACCESSOR", accessorOf(r, tokens["ann"]), 1)
			plan := r.Must(engine.Read, "sys/breakglass/plan", &conclavev1.PlanRequest{Selector: strings.Fields(selector)}).(*conclavev1.Plan)
			if got := scenario.DescribeTargets(plan.Targets, false); got != want.plan {
				t.Errorf("the plan has %q, want %q", got, want.plan)
			}
			said := r.Activate(scenario.Statement(selector, order.Revoke))
			if got := refused(r, tokens); got != want.refused {
				t.Errorf("at once %q are refused, want %q", got, want.refused)
			}
			r.Advance(time.Minute)
			r.Finish(said)
			if got := refused(r, tokens); got != want.refused {
				t.Errorf("in the end %q are refused, want %q", got, want.refused)
			}
		})
	}
}

func TestSelectorsThatAreRefused(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	token := r.NamedToken("x").Token
	for selector, want := range map[string]string{
		"": "specify a selector", "all owner=ci": "alone", "team=ci": "keys", "owner=": "no value", "path=/": "no value", "node=n1 node=n2": "repeated",
		"namespace=a namespace=b path=secret": "one namespace", "mount=secret mount=auth/token": "mixes", "path=secret/ci path=secret/none": "path (value 2)",
		"read=secret/ci/dev since=2020-01-01 since=2021-01-01": "twice", strings.Repeat("owner=a ", 257): "at most 256",
		"path=secret/data/ci": "without data/", "owner=c*": "does not accept patterns", "mount=none": "no such mount", "group=none": "no such group",
		"entity=none": "no such entity", "namespace=none": "no such namespace", "role=auth/none": "no such auth method", "network=10": "10.0.0.0/8",
		"read=secret/ci/dev": "must be used together", "node=n9": "no such node", "token=" + token: "accessor", token: "keys",
	} {
		if _, err := r.TryPropose(scenario.Statement(selector, order.Revoke)); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), token) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	if strings.Contains(r.AuditText(), token) {
		t.Error("the audit log has the token")
	}
}

func TestThePlanShowsTheBlastRadius(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	r.Policy("pinned", "environment = \"prod\"\n"+`path "secret/+/*" { capabilities = ["read"] }`)
	r.Served(r.NamedToken("billing", "ci").Token, "ci/prod")
	r.Services.Readers.HandOver(t.Context())
	plan := r.Must(engine.Read, "sys/breakglass/plan", &conclavev1.PlanRequest{Selector: []string{"token=" + r.NamedToken("x", "pinned").Accessor}}).(*conclavev1.Plan)
	if got := fmt.Sprint(scenario.DescribeTargets(plan.Targets, true), plan.Policies); got != "secret/ci/prod:planned secret/web/prod:manual x:planned[ci pinned web]" {
		t.Error(got)
	}
	if len(plan.Readers) != 1 || plan.Readers[0].Name != "billing" || plan.Readers[0].Selected {
		t.Errorf("the readers are %v", plan.Readers)
	}
}

func TestWhatMatchesAtTheCommitIsHit(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t, coretest.Directory("dir", false))
	tokens := populate(r)
	said := r.Propose(scenario.Statement("group=ci", order.Revoke, order.Disable))
	r.Op(engine.Write, "sys/auth/dir/tune", `{"token_type": "batch"}`)
	batch, entity := r.Login("dir", `{"name": "spiffe://x/ci/a", "policies": "ci"}`)
	r.Op(engine.Write, "identity/group/name/ci", `{"member_entity_ids": ["`+entity+`"]}`)
	r.Alice.Approve(said)
	r.Bob.Approve(said)
	if got := r.Finish(said); got != "ann:skipped child:skipped entity:done:late entity:skipped spiffe://x/ci/a:done:late" || refused(r, tokens) != "workload" {
		t.Errorf("%s; refused: %s", got, refused(r, tokens))
	}
	r.Op(engine.Delete, "identity/group/name/ci", "")
	if _, err := r.TryLogin("dir", `{"name": "spiffe://x/ci/a"}`); !fault.Is(err, fault.Denied) {
		t.Errorf("who has left the group since logs in: %v", err)
	}
	r.Undo(said)
	if again, _ := r.Login("dir", `{"name": "spiffe://x/ci/a", "policies": "ci"}`); r.Served(batch, "ci/prod") || !r.Served(again, "ci/prod") {
		t.Error("after undo the old batch token works, or a new one does not")
	}
}

func TestActionsUntilUndo(t *testing.T) {
	t.Parallel()
	// What a token can do: read and write ci/prod, read ci/dev. Then whether root reads ci/prod.
	for what, want := range map[string]string{
		"disable token=ID":                     "false false false true",
		"quarantine token=ID environment=prod": "false false true true",
		"quarantine environment=prod":          "false false true false",
		"disable mount=secret":                 "false false false false",
		"lock all":                             "false false false false",
		"read-only all":                        "true false true true",
		"lock namespace=team":                  "true true true true",
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			r := scenario.NewIncident(t)
			team, token := r.NewNamespace("team"), r.NamedToken("x", "ci")
			can := func() string {
				_, err := r.As(token.Token, engine.Write, "secret/data/ci/prod", `{"data": {"password": "second"}}`)
				return fmt.Sprint(r.Served(token.Token, "ci/prod"), err == nil, r.Served(token.Token, "ci/dev"), r.Served("", "ci/prod"))
			}
			action, selector, _ := strings.Cut(strings.Replace(what, "ID", token.Accessor, 1), " ")
			said := r.Activate(scenario.Statement(selector, action))
			if r.Finish(said); can() != want {
				t.Errorf("got %s, want %s", can(), want)
			}
			if _, err := team.As("", engine.Read, "sys/mounts", ""); fault.Is(err, fault.Denied) != (action == order.Lock) {
				t.Errorf("in the namespace: %v", err)
			}
			r.Bob.Op(engine.Write, "secret/data/ci/prod", `{"data": {"password": "third"}}`)
			if r.Undo(said); can() != "true true true true" {
				t.Errorf("after undo: %s", can())
			}
		})
	}
}

func TestAWriteThatWasJudgedBeforeTheOrderFails(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	term := fsm.Change{Name: r.Node.FSM.State().SameTerm().Name, Value: []byte{1}} // as each leader writes it
	if _, err := r.Node.Propose(t.Context(), fsm.Txn{Changes: []fsm.Change{term}}); err != nil {
		t.Fatal(err)
	}
	team := r.NewNamespace("team")
	team.Policy("app", `path "secret/*" { capabilities = ["create"] }`)
	token := team.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, NoParent: true})
	said := r.Propose(scenario.Statement("namespace=team", order.Disable))
	r.Alice.Approve(said)
	r.Node.BeforeCommit = func() { r.Bob.Approve(said) }
	if _, err := team.As(token.Token, engine.Write, "secret/data/new", `{"data": {"a": "b"}}`); err == nil || !strings.Contains(err.Error(), said.Id) {
		t.Errorf("the write: %v", err)
	}
}

func TestSecretsWithoutARotatorAreLeftToPeople(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		r := scenario.NewIncident(t)
		said := r.Activate(scenario.Statement("environment=prod", order.Rotate))
		if got := r.Finish(said); got != "secret/ci/prod:done secret/web/prod:manual" {
			t.Error(got)
		}
		if _, err := r.PasswordAt("ci/prod", "previous"); !fault.Is(err, fault.NotFound) {
			t.Errorf("the compromised value: %v", err)
		}
		r.Op(engine.Write, "secret/data/web/prod", `{"data": {"password": "second"}}`)
		r.Op(engine.Write, scenario.OrdersPath+"/"+said.Id+"/resume", "")
		if got := r.Finish(said); got != "secret/ci/prod:done secret/web/prod:done" {
			t.Error(got)
		}
	})
}

func TestAnOrderSealsOnce(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	r.Run()
	token := r.NamedToken("x", "ci")
	said := r.Activate(scenario.Statement("token="+token.Accessor, order.Revoke, order.Seal))
	r.Until(func() error { r.AwaitSealed(); return nil })
	r.Unseal()
	if got := r.Finish(said); got != "x:done" || r.Served(token.Token, "ci/prod") {
		t.Error(got)
	}
}

func TestEmergencyAccess(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		r := scenario.NewIncident(t)
		r.Op(engine.Write, "auth/token/roles/on-call", `{"allowed_policies": "ci"}`)
		said := r.Propose(&conclavev1.OrderStatement{Actions: []string{order.Access}, Role: "on-call", TtlSeconds: 600})
		refused := func(what string, by *scenario.Approver) {
			t.Helper()
			if _, err := by.As("", engine.Write, "sys/breakglass/access/"+said.Id, ""); !fault.Is(err, fault.Denied) {
				t.Errorf("a claim %s: %v", what, err)
			}
		}
		r.Bob.Approve(said)
		refused("with one approval", r.Alice)
		r.Carol.Approve(said)
		refused("by somebody else", r.Bob)
		r.Op(engine.Write, "auth/token/roles/on-call", `{"allowed_policies": "ci,web"}`)
		token := r.Alice.Op(engine.Write, "sys/breakglass/access/"+said.Id, "").Text("token")
		refused("for the second time", r.Alice)
		awaitAlarm(r, "has emergency access")
		if _, err := r.As(token, engine.Write, "auth/token/create", ""); err == nil || !r.Served(token, "ci/prod") || r.Served(token, "web/prod") {
			t.Error("the token does not have just the rights that were signed")
		}
		if r.Advance(10 * time.Minute); r.Served(token, "ci/dev") {
			t.Error("the token outlives its time")
		}
		if got := r.Finish(said); got != "secret/ci/prod:done" {
			t.Errorf("rotated: %s", got)
		}
	})
}

func TestARestoreNamesOrdersInForce(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	r.Activate(scenario.Statement("owner=ci", order.Quarantine))
	out, err := scenario.NewWithID(t, "newcluster").Unseal().Restore(r.Snapshot(), false, r.Init.Shares...)
	if err != nil || !strings.Contains(strings.Join(out.Notes, "\n"), "quarantine: owner=ci") {
		t.Errorf("%v, %v", out.GetNotes(), err)
	}
}

func accessorOf(r *scenario.Incident, token string) string {
	r.Helper()
	return r.Op(engine.Write, "auth/token/lookup", `{"token": "`+token+`"}`).Text("accessor")
}
