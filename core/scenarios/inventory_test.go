package scenarios_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// inventoried returns the paths of the inventory, without the cluster's certificates.
func inventoried(s *scenario.Stage, filter string) string {
	s.Helper()
	var paths []string
	for _, e := range s.Op(engine.Read, "sys/inventory", filter)["credentials"].([]any) {
		if path := e.(map[string]any)["path"].(string); !strings.HasPrefix(path, "sys/") {
			paths = append(paths, path)
		}
	}
	return strings.Join(paths, " ")
}

func wantInventory(s *scenario.Stage, filter, want string) {
	s.Helper()
	if got := inventoried(s, filter); got != want {
		s.Errorf("%s: got %q, want %q", filter, got, want)
	}
}

func TestInventoryListsEveryMount(t *testing.T) {
	t.Parallel()
	s, _ := scenario.NewWithSafe(t)
	s.Op(engine.Write, "safe/turn/now", "")
	s.Op(engine.Write, "sys/mounts/old", `{"type": "kv-v1"}`)
	s.Op(engine.Write, "sys/mounts/totp", `{"type": "totp"}`)
	s.Op(engine.Write, "sys/labels/old", `{"environment": "Prod"}`)
	s.Op(engine.Write, "old/db", `{"password": "first"}`)
	s.Op(engine.Write, "totp/keys/ann", `{"generate": true, "issuer": "shop", "account_name": "ann"}`)
	for _, path := range []string{"app", "app/db", "app-2/db"} {
		s.Op(engine.Write, "secret/data/"+path, `{"data": {"password": "first"}}`)
	}
	s.Op(engine.Write, "secret/metadata/app/db", `{"environment": "prod"}`)
	s.Op(engine.Write, "secret/metadata/empty", `{"environment": "prod"}`)
	s.NewNamespace("shop").NewNamespace("eu")

	wantInventory(s, "", "old/db safe/now secret/app secret/app-2/db secret/app/db totp/keys/ann")
	wantInventory(s, `{"environment": "PROD"}`, "old/db secret/app/db")
	wantInventory(s, `{"path": "secret/app"}`, "secret/app secret/app/db")
	wantInventory(s, `{"kind": "totp-key"}`, "totp/keys/ann")
	wantInventory(s, `{"recursive": true, "after": "secret/app/db", "limit": 2}`, "shop/eu/secret/k shop/secret/k")
	if all := fmt.Sprint(s.Op(engine.Read, "sys/inventory", `{"kind": "client-certificate"}`)); !strings.Contains(all, "holder:first-operator") {
		t.Errorf("the operator's certificate is missing: %s", all)
	}

	s.Policy("app", `path "secret/metadata/app/*" { capabilities = ["read"] }`)
	app := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}}).Token)
	wantInventory(app, `{"recursive": true}`, "secret/app/db")
	if all := fmt.Sprint(app.Op(engine.Read, "sys/inventory", "")); strings.Contains(all, "shop") || strings.Contains(all, "certificates/") {
		t.Errorf("a caller sees what it has no permission for: %s", all)
	}
}

// A leaked secret without a rotator had no note, event or metric.
func TestTheCompromisedMarkLastsUntilTheValueChanges(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "sys/mounts/old", `{"type": "kv-v1"}`)
	events := scenario.Receive(t, nil)
	s.AddWebhook("ops", events.URL, "secret.compromised")
	write := func(fields, want string) {
		t.Helper()
		s.Op(engine.Write, "old/db", fields)
		s.Op(engine.Write, "secret/data/db", `{"data": `+fields+`}`)
		wantInventory(s, `{"compromised": true}`, want)
	}
	write(`{"user": "app", "password": "first"}`, "")
	for _, path := range []string{"old/db", "secret/db", "secret/db"} {
		if _, err := s.As(s.Bearer, engine.Write, "sys/rotation/rotate/"+path, `{"compromised": true}`); !fault.Is(err, fault.Precondition) {
			t.Errorf("%s has no rotator: %v", path, err)
		}
	}
	if n := strings.Count(s.AuditText(), "sys/secret/compromised"); n != 2 {
		t.Errorf("the audit log has %d events", n)
	}
	if notes := fmt.Sprint(s.RotationState("db")["notes"]); !strings.HasPrefix(notes, "[compromised") {
		t.Errorf("the notes are %s", notes)
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(s.Core)
	stop := s.RunJobs()
	testwait.Eventually(t, func() error {
		all, _ := registry.Gather()
		for _, family := range all {
			for _, m := range family.Metric {
				if family.GetName() == "conclave_rotation_secrets" && m.Label[0].GetValue() == "compromised" && m.Gauge.GetValue() == 2 && len(events.All()) >= 2 {
					return nil
				}
			}
		}
		return fmt.Errorf("the metric does not count both, or there are only %d events", len(events.All()))
	})
	stop()
	write(`{"password": "first", "comment": "leaked", "user": "app"}`, "old/db secret/db")
	write(`{"user": "app", "password": "second"}`, "")
	write(`{"user": "app", "password": "first"}`, "old/db secret/db")
	s.Op(engine.Write, "sys/mounts/old/tune", `{"options": {"version": "2"}}`)
	s.Op(engine.Write, "sys/inventory/dismiss/secret/db", `{"reason": "false alarm"}`)
	wantInventory(s, `{"compromised": true}`, "old/db")
}

// Labels were free text that differed by case, and a requirement could not be changed.
func TestMountsRestrictAndPassOnLabels(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "secret/data/old", `{"data": {"a": "b"}}`)
	s.Op(engine.Write, "secret/metadata/old", `{"sensitivity": "High"}`)
	s.Op(engine.Write, "sys/labels/secret", `{"environment": "prod", "required": ["sensitivity"], "allowed_sensitivities": ["low", "high"]}`)
	s.Op(engine.Write, "sys/mounts/plain", `{"type": "kv-v1"}`)
	for _, c := range [][3]string{
		{"secret/data/new", `{"data": {"a": "b"}}`, "missing: sensitivity"},
		{"secret/metadata/old", `{"sensitivity": "banana"}`, "allowed values: low, high"},
		{"secret/metadata/old", `{"sensitivity": ""}`, "missing: sensitivity"},
		{"sys/labels/secret", `{"sensitivity": "banana"}`, "one of its allowed values"},
		{"sys/labels/plain", `{"required": ["owner"]}`, "no labels of their own"},
	} {
		if _, err := s.As(s.Bearer, engine.Write, c[0], c[1]); !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%s %s: %v", c[0], c[1], err)
		}
	}
	s.Op(engine.Write, "secret/data/old", `{"data": {"a": "c"}}`)
	found := s.Must(engine.List, "secret/search", &conclavev1.SearchRequest{Metadata: &conclavev1.Metadata{Sensitivity: new("high"), Environment: new("PROD")}})
	if entries := found.(*conclavev1.ListResponse).Entries; len(entries) != 1 {
		t.Errorf("the search finds %v", entries)
	}
	s.Policy("prod", `environment = "prod"
		path "secret/data/*" { capabilities = ["read"] }`)
	if _, err := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"prod"}}).Token).Get("old"); !fault.Is(err, fault.Denied) {
		t.Errorf("an ACL policy uses the inherited label: %v", err)
	}
	s.Op(engine.Write, "sys/labels/secret", `{"required": []}`)
	s.Op(engine.Write, "secret/data/new", `{"data": {"a": "b"}}`)
}

func TestAReleasedPolicyRotatesNothingNew(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "sys/labels/secret", `{"environment": "prod"}`)
	s.Op(engine.Write, "sys/rotation/policies/prod", `{"environment": "prod", "max_age": "90d", "rotator": "generate"}`)
	if _, err := domain.Change(t.Context(), s.Services.Host, func(tx *state.Tx) error { tx.Delete("core/rotation-terms/prod"); return nil }); err != nil {
		t.Fatal(err)
	}
	labels := map[string]string{"exact": "prod", "capital": "Prod", "inherited": ""}
	for path, environment := range labels {
		in := scenario.Classed("first", conclavev1.Class_CLASS_PASSWORD)
		in.Metadata.Environment = &environment
		s.Must(engine.Write, "secret/data/"+path, in)
	}
	for _, saved := range []bool{false, true} {
		for path := range labels {
			if policy := s.RotationState(path)["policy"]; (policy == "prod") != (saved || path == "exact") {
				t.Errorf("saved again: %v; the policy of %s is %q", saved, path, policy)
			}
		}
		s.Op(engine.Write, "sys/rotation/policies/prod", `{"max_age": "90d"}`)
	}
}

// The job opens a secret again only after a change, and notices each kind of change.
func TestPoliciesFollowTheChangeFeed(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		s.Op(engine.Write, "sys/rotation/policies/prod", `{"environment": "prod", "max_age": "1d", "rotator": "generate"}`)
		for _, path := range []string{"labeled", "resumed", "inheriting"} {
			s.Must(engine.Write, "secret/data/"+path, scenario.Classed("first", conclavev1.Class_CLASS_PASSWORD))
		}
		s.Op(engine.Write, "secret/metadata/resumed", `{"environment": "prod"}`)
		s.Op(engine.Write, "sys/rotation/pause/secret/resumed", `{"paused": true}`)
		s.Advance(48 * time.Hour)
		defer s.RunJobs("rotation-policies")()
		<-time.After(time.Minute)
		opened := s.WatchCanary()
		if <-time.After(time.Minute); opened.Load() {
			t.Error("the job opens secrets that have not changed")
		}
		for _, c := range [][3]string{
			{"labeled", "secret/metadata/labeled", `{"environment": "prod"}`},
			{"resumed", "sys/rotation/pause/secret/resumed", `{"paused": false}`},
			{"inheriting", "sys/labels/secret", `{"environment": "prod"}`},
		} {
			before := s.RotationState(c[0])["step"]
			s.Op(engine.Write, c[1], c[2])
			if <-time.After(time.Minute); before != "" || s.RotationState(c[0])["step"] != "create" {
				t.Errorf("%s: the step was %q, and the state is %v", c[0], before, s.RotationState(c[0]))
			}
		}
	})
}

// issuer is an engine whose target creates the new value, as a cloud provider does.
func issuer(rejects string) engine.Engine {
	note := func(call *engine.Call, text string) error {
		r, ok, err := call.Tx.Get("key")
		if ok {
			text = string(r.Value) + " " + text
		}
		call.Tx.Put("key", &engine.Record{Value: []byte(text)})
		return err
	}
	step := func(name string) engine.Step {
		return func(_ context.Context, call *engine.Call, _ engine.Rotation) error {
			call.Intent = &engine.Intent{Kind: "step", Subject: "key", Data: []byte(name)}
			return nil
		}
	}
	return engine.Engine{
		Type: "issuer", Records: engine.Declare(engine.RestoreWithMount, "key"),
		Routes: engine.Settings(impact.Neutral, []engine.Route{engine.Handle(engine.Write, "key", "x", func(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
			return new(conclavev1.Nothing), note(call, "new")
		})}),
		Credentials: &engine.Credentials{
			Scan: engine.NamesBelow("key"),
			Get: func(call *engine.Call) (*engine.Entry, error) {
				r, ok, err := call.Tx.Get(call.Path)
				if !ok {
					return nil, err
				}
				return &engine.Entry{Kind: "cloud-key", Can: engine.Rotate, Warning: string(r.Value)}, nil
			},
			Describes: func(name string) engine.Permission { return engine.Permission{Verb: engine.Read, Path: name} },
			Changes:   func(name string) string { return name },
			Steps:     &engine.Steps{Create: step("create"), Test: step("test"), Promote: step("promote"), Retire: step("retire"), Undo: step("undo")},
		},
		External: engine.External{
			Effects: map[string]engine.Effect{"step": func(call *engine.Call, data []byte) (func(context.Context, engine.Fence) error, error) {
				return func(context.Context, engine.Fence) error {
					if call.Result = data; string(data) == rejects {
						return engine.Reject(fault.New(fault.Precondition, "rejected"))
					}
					return nil
				}, nil
			}},
			Settled: func(call *engine.Call, _ *engine.Intent, _ bool) error { return note(call, string(call.Result)) },
		},
	}
}

func TestAnEngineSuppliesTheStepsOfItsRotation(t *testing.T) {
	t.Parallel()
	for rejects, want := range map[string]string{
		"":       "new create test promote retire; step ; failure ",
		"test":   "new create undo; step ; failure rejected",
		"retire": "new create test promote; step grace; failure rejected",
	} {
		coretest.InVirtualTime(t, func(t *testing.T) {
			s := scenario.New(t, issuer(rejects)).Unseal()
			s.Op(engine.Write, "sys/mounts/cloud", `{"type": "issuer"}`)
			s.Op(engine.Write, "cloud/key", "")
			s.Op(engine.Write, "sys/rotation/rotate/cloud/key", "") // without a policy
			for range 30 {
				stop := s.RunJobs("rotation-steps", "intents")
				<-time.After(5 * time.Second)
				stop()
				s.Advance(5 * time.Second)
			}
			state := s.Op(engine.Read, "sys/rotation/why/cloud/key", "")["state"].(map[string]any)
			if got := fmt.Sprintf("%s; step %s; failure %s", state["warning"], state["step"], state["failure"]); got != want {
				t.Errorf("the target rejects %q: got %q, want %q", rejects, got, want)
			}
		})
	}
}
