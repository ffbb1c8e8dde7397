package core_test

import (
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// An answer that changed nothing was not stored. The attempt that the client had given up arrived
// after it, found its key unused, and changed what others had written since.
func TestAttemptThatWasOvertakenHasNoEffect(t *testing.T) {
	t.Parallel()
	checked := scenario.Put("app", "late")
	checked.CheckAndSet = new(uint32(1))
	remove := core.Op{Verb: engine.Delete, Path: "secret/data/app", Input: &conclavev1.VersionsRequest{Path: "app"}}
	for name, c := range map[string]struct {
		op      core.Op
		deleted bool
		refusal fault.Kind
	}{
		"a delete of what is deleted": {op: remove, deleted: true},
		"a delete of nothing":         {op: remove, refusal: fault.NotFound},
		"a write without a value":     {op: core.Op{Verb: engine.Write, Path: "secret/data/app", Input: &conclavev1.PutRequest{Path: "app"}}, refusal: fault.Invalid},
		"a version that is to come":   {op: core.Op{Verb: engine.Write, Path: "secret/data/app", Input: checked}, refusal: fault.Conflict},
	} {
		t.Run(name, func(t *testing.T) {
			s := scenario.New(t).Unseal()
			if c.deleted {
				s.Must(engine.Write, "secret/data/app", scenario.Put("app", "old"))
				s.Must(remove.Verb, remove.Path, remove.Input)
			}
			attempt := func(key string, repeats bool) (committed bool) {
				t.Helper()
				r, before := s.Request(c.op.Verb, c.op.Path, c.op.Input), s.Node.FSM.State().Index()
				r.IdempotencyKey, r.Overtakes = key, repeats
				if _, err := s.Do(r); c.deleted && err != nil || !c.deleted && !fault.Is(err, c.refusal) {
					t.Errorf("the answer is %v", err)
				}
				return s.Node.FSM.State().Index() != before
			}
			if attempt("another", false) {
				t.Error("a first attempt that changes nothing is committed")
			}
			if !attempt("key", true) {
				t.Error("the answer to the repetition is not committed")
			}
			s.Must(engine.Write, "secret/data/app", scenario.Put("app", "new"))
			if attempt("key", false) {
				t.Error("the attempt that was given up is committed")
			}
			got := s.Must(engine.Read, "secret/data/app", &conclavev1.GetRequest{Path: "app"}).(*conclavev1.GetResponse)
			if value := string(got.GetValue().GetBinary()); value != "new" {
				t.Errorf("the secret has the %s value", value)
			}
		})
	}
}

// A refusal that was not stored passed for final, although the cluster could serve again and take
// the earlier attempt. And answers were stored on full disks.
func TestRepetitionWhoseAnswerCannotBeStoredIsNotFinal(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	remove := func(repeats bool) error {
		r, before := s.Request(engine.Delete, "secret/data/app", &conclavev1.VersionsRequest{Path: "app"}), s.Node.Index()
		r.IdempotencyKey, r.Overtakes = "key", repeats
		_, err := s.Do(r)
		if s.Node.Index() != before {
			t.Errorf("the answer %v is committed", err)
		}
		return err
	}
	s.Node.Full = true
	if err := remove(true); !fault.Is(err, fault.Exhausted) {
		t.Errorf("on full disks: %v", err)
	}
	s.Node.Full = false
	s.BeginSwitch()
	if err := remove(false); !fault.Is(err, fault.Precondition) {
		t.Errorf("a first attempt during a switch: %v", err)
	}
	if err := remove(true); !fault.Is(err, fault.Unknown) || !strings.Contains(err.Error(), "it is switching") {
		t.Errorf("a repetition during a switch: %v", err)
	}
}

// In a namespace that does not serve, the refusal was stored where no later attempt looks and
// nothing expires, and passed for final.
func TestRepetitionInAClosedNamespaceIsNotFinal(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	s.NewNamespace("locked")
	s.Op(engine.Write, "sys/namespaces-lock/locked", "{}")
	for _, namespace := range []string{"locked", "missing"} {
		r, before := s.Request(engine.Write, "secret/data/app", scenario.Put("app", "v")), s.Node.Index()
		r.Namespace, r.IdempotencyKey, r.Overtakes = namespace, "key", true
		if _, err := s.Do(r); !fault.Is(err, fault.Unknown) || s.Node.Index() != before {
			t.Errorf("the namespace that is %s answers %v, with %d commits", namespace, err, s.Node.Index()-before)
		}
	}
}
