package core_test

import (
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// holdOf holds the cluster, as a restore does.
func holdOf(s *scenario.Stage, why string) {
	s.Helper()
	v, err := state.Unsealed(s.Node.FSM.State())
	if err != nil {
		s.Fatal(err)
	}
	tx := v.Begin(true)
	if err := hold.Put(tx, why, s.Node.Now()); err != nil {
		s.Fatal(err)
	}
	if verdict, err := s.Node.Propose(s.Context(), tx.Txn()); err != nil || !verdict.Committed() {
		s.Fatal(err)
	}
}

// While the cluster is held, operators alone are served, however others call.
func TestHeldClusterServesOperatorsAlone(t *testing.T) {
	t.Parallel()
	w := scenario.NewWorkload(t)
	token := w.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}}).Token
	root := w.Token(&conclavev1.CreateTokenRequest{Policies: []string{"root"}}).Token
	w.Must(engine.Write, "secret/data/app", scenario.Put("app", "v"))
	wrapped := w.Stage.WrapResponse(time.Minute).Token
	w.Op(engine.Write, "sys/namespaces/team", "")
	w.Op(engine.Write, "team/sys/mounts/kv", `{"type": "kv"}`)
	calls := map[string]func() error{
		"a token": func() error { _, err := w.By(token).Get("app/db"); return err },
		"a token in a tenant's namespace": func() error {
			_, err := w.As(token, engine.Read, "team/kv/metadata/x", "")
			return err
		},
		"a write": func() error {
			_, err := w.By(token).Do(w.By(token).Request(engine.Write, "secret/data/app/db", scenario.Put("app/db", "w")))
			return err
		},
		"a login": func() error {
			_, err := w.TryLogin("jwt", `{"jwt": "`+w.IDP.Sign(map[string]any{"sub": "app", "aud": "conclave"})+`"}`)
			return err
		},
		"a wrapped answer": func() error { _, err := w.Unwrap(wrapped); return err },
		"a watch": func() error {
			r := w.By(token).Request(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"})
			return w.Core.Watch(t.Context(), &core.Watch{Request: r}, func(*core.Change) error { return errSeen })
		},
	}
	for name, call := range w.Callers() {
		calls["an inline proof by "+name] = func() error {
			_, err := w.Do(call(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"}))
			return err
		}
	}
	holdOf(w.Stage, "the cluster was restored")
	for name, call := range calls {
		if err := call(); err != hold.ErrHeld {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := w.Get("app/db"); err != nil {
		t.Errorf("the operator's certificate: %v", err)
	}
	if _, err := w.By(root).Get("app/db"); err != nil {
		t.Errorf("a token with the policy root: %v", err)
	}
	if _, err := w.As(token, engine.Write, "sys/hold/confirm", ""); err != hold.ErrHeld {
		t.Errorf("somebody else confirms: %v", err)
	}
	if v := w.Op(engine.Read, "sys/hold", ""); v["held"] != true || v.Text("why") != "the cluster was restored" || v["auth_methods"] != 2.0 {
		t.Errorf("the operator sees %v", v)
	}
	if s, err := w.Core.Status(t.Context(), w.Request(engine.Read, "sys/status", nil)); err != nil || len(s.Alarms) != 1 {
		t.Errorf("the status is %v, %v", s, err)
	}
	w.Op(engine.Write, "sys/hold/confirm", "")
	w.Op(engine.Write, "sys/hold/confirm", "") // again changes nothing
	for name, call := range calls {
		if err := call(); err == hold.ErrHeld {
			t.Errorf("%s is refused after the confirmation", name)
		}
	}
}

var errSeen = fault.New(fault.Internal, "the watch has begun")

// Whoever confirms sees how other systems differ from the state that has come back.
func TestConfirmationComparesTargets(t *testing.T) {
	t.Parallel()
	s, b := scenario.NewWithBank(t)
	for _, key := range []string{"a", "b"} {
		if _, err := s.OpenAccount(key); err != nil {
			t.Fatal(err)
		}
	}
	b.Mu.Lock()
	for name := range b.Accounts {
		delete(b.Accounts, name)
		break
	}
	b.Accounts["later"] = "open"
	b.Mu.Unlock()
	holdOf(s, "the cluster was restored")
	notes := scenario.ListField(s.Op(engine.Read, "sys/hold", ""), "notes")
	if len(notes) != 2 || notes[0] != "bank: no lease covers later" || !strings.HasPrefix(notes[1], "bank: there is no ") {
		t.Errorf("the operator sees %q", notes)
	}
	if err := b.Has(2); err != nil {
		t.Error(err)
	}
}

// Nothing at other systems changes before an operator has looked.
func TestHeldClusterEndsNoLeases(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s, b := scenario.NewWithBank(t)
		if _, err := s.OpenAccount("a"); err != nil {
			t.Fatal(err)
		}
		s.Must(engine.Write, "secret/data/app", scenario.Put("app", "v"))
		s.WrapResponse(time.Minute)
		s.Node.Clock = s.Node.Clock.Add(2 * time.Hour)
		holdOf(s, "the cluster was restored")
		stop := s.RunJobs()
		testwait.Eventually(t, func() error { return s.HasBelow("core/wrapped/", 0) }) // by a job that runs less often
		stop()
		if err := b.Has(1); err != nil {
			t.Error(err)
		}
		s.Op(engine.Write, "sys/hold/confirm", "")
		s.AwaitSettled(b, 0)
	})
}
