package core_test

import (
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

// hold holds the cluster, as a restore does.
func (s *stage) hold(why string) {
	s.Helper()
	v, err := state.Unsealed(s.node.fsm.State())
	if err != nil {
		s.Fatal(err)
	}
	tx := v.Begin(true)
	if err := hold.Put(tx, why, s.node.Now()); err != nil {
		s.Fatal(err)
	}
	if verdict, err := s.node.Propose(s.Context(), tx.Txn()); err != nil || !verdict.Committed() {
		s.Fatal(err)
	}
}

// While the cluster is held, operators alone are served, however others call.
func TestHeldClusterServesOperatorsAlone(t *testing.T) {
	t.Parallel()
	w := newWorkload(t)
	token := w.token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}}).Token
	root := w.token(&conclavev1.CreateTokenRequest{Policies: []string{"root"}}).Token
	w.must(engine.Write, "secret/data/app", put("app", "v"))
	wrapped := w.wrap(time.Minute).Token
	w.op(engine.Write, "sys/namespaces/team", "")
	w.op(engine.Write, "team/sys/mounts/kv", `{"type": "kv"}`)
	calls := map[string]func() error{
		"a token": func() error { _, err := w.by(token).get("app/db"); return err },
		"a token in a tenant's namespace": func() error {
			_, err := w.as(token, engine.Read, "team/kv/metadata/x", "")
			return err
		},
		"a write": func() error {
			_, err := w.by(token).do(w.by(token).request(engine.Write, "secret/data/app/db", put("app/db", "w")))
			return err
		},
		"a login": func() error {
			_, err := w.tryLogin("jwt", `{"jwt": "`+w.idp.Sign(map[string]any{"sub": "app", "aud": "conclave"})+`"}`)
			return err
		},
		"a wrapped answer": func() error { _, err := w.unwrap(wrapped); return err },
		"a watch": func() error {
			r := w.by(token).request(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"})
			return w.core.Watch(t.Context(), &core.Watch{Request: r}, func(*core.Change) error { return errSeen })
		},
	}
	for name, call := range w.callers() {
		calls["an inline proof by "+name] = func() error {
			_, err := w.do(call(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"}))
			return err
		}
	}
	w.hold("the cluster was restored")
	for name, call := range calls {
		if err := call(); err != hold.ErrHeld {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := w.get("app/db"); err != nil {
		t.Errorf("the operator's certificate: %v", err)
	}
	if _, err := w.by(root).get("app/db"); err != nil {
		t.Errorf("a token with the policy root: %v", err)
	}
	if _, err := w.as(token, engine.Write, "sys/hold/confirm", ""); err != hold.ErrHeld {
		t.Errorf("somebody else confirms: %v", err)
	}
	if v := w.op(engine.Read, "sys/hold", ""); v["held"] != true || v.text("why") != "the cluster was restored" || v["auth_methods"] != 2.0 {
		t.Errorf("the operator sees %v", v)
	}
	if s, err := w.core.Status(t.Context(), w.request(engine.Read, "sys/status", nil)); err != nil || len(s.Alarms) != 1 {
		t.Errorf("the status is %v, %v", s, err)
	}
	w.op(engine.Write, "sys/hold/confirm", "")
	w.op(engine.Write, "sys/hold/confirm", "") // again changes nothing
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
	s, b := setUpBank(t)
	for _, key := range []string{"a", "b"} {
		if _, err := s.open(key); err != nil {
			t.Fatal(err)
		}
	}
	b.mu.Lock()
	for name := range b.accounts {
		delete(b.accounts, name)
		break
	}
	b.accounts["later"] = "open"
	b.mu.Unlock()
	s.hold("the cluster was restored")
	notes := s.op(engine.Read, "sys/hold", "").list("notes")
	if len(notes) != 2 || notes[0] != "bank: no lease covers later" || !strings.HasPrefix(notes[1], "bank: there is no ") {
		t.Errorf("the operator sees %q", notes)
	}
	if err := b.has(2); err != nil {
		t.Error(err)
	}
}

// Nothing at other systems changes before an operator has looked.
func TestHeldClusterEndsNoLeases(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s, b := setUpBank(t)
		if _, err := s.open("a"); err != nil {
			t.Fatal(err)
		}
		s.must(engine.Write, "secret/data/app", put("app", "v"))
		s.wrap(time.Minute)
		s.node.clock = s.node.clock.Add(2 * time.Hour)
		s.hold("the cluster was restored")
		stop := s.runJobs()
		testwait.Eventually(t, func() error { return s.hasBelow("core/wrapped/", 0) }) // by a job that runs less often
		stop()
		if err := b.has(1); err != nil {
			t.Error(err)
		}
		s.op(engine.Write, "sys/hold/confirm", "")
		s.settled(b, 0)
	})
}
