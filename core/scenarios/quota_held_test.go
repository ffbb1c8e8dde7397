package scenarios_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// note writes a kilobyte to the cubbyhole of a token.
func note(s *scenario.Stage, token string, n int) error {
	r := s.By(token).Request(engine.Write, fmt.Sprint("cubbyhole/", n), kilobyte())
	r.Certificate = nil
	_, err := s.Do(r)
	return err
}

func kilobyte() *conclavev1.Json {
	return &conclavev1.Json{Object: []byte(`{"a": "` + strings.Repeat("x", 1024) + `"}`)}
}

// fill writes until that is refused, and returns how many kilobytes there was room for.
func fill(s *scenario.Stage, token string) (n int) {
	for ; n < 100; n++ {
		if err := note(s, token, n); fault.Is(err, fault.Exhausted) {
			return n
		} else if err != nil {
			s.Fatal(err)
		}
	}
	s.Fatal("nothing bounds what the caller keeps")
	return n
}

// Every token may use its cubbyhole and wrap answers, and nothing bounded them. All nodes have what
// is in there in memory.
func TestCallersHoldOnlySoMuch(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	team := s.NewNamespace("team")
	s.Op(engine.Write, "sys/quotas/config", `{"max_entity_bytes": 16384, "max_namespace_bytes": 40960}`)
	ann, _ := s.Login("staff", `{"name": "ann"}`)
	if n := fill(s, ann); n < 5 || n > 15 {
		t.Fatalf("of 16 KiB there is room for %d objects of one", n)
	}
	wrap := func(token string) error {
		r := s.By(token).Request(engine.Write, "sys/wrapping/wrap", kilobyte())
		r.Certificate, r.WrapTTL = nil, time.Minute
		_, err := s.Do(r)
		return err
	}
	again, _ := s.Login("staff", `{"name": "ann"}`)
	for what, err := range map[string]error{"a new login": note(s, again, 0), "a wrapped answer": wrap(again)} {
		if !fault.Is(err, fault.Exhausted) {
			t.Errorf("%s has a budget of its own: %v", what, err)
		}
	}
	by := s.By(ann)
	by.Must(engine.Write, "cubbyhole/0", &conclavev1.Json{Object: []byte(`{"a": "less"}`)})
	by.Must(engine.Delete, "cubbyhole/1", new(conclavev1.Json))
	if err := wrap(again); err != nil {
		t.Errorf("there is room again: %v", err)
	}
	for n := 0; wrap(again) == nil; n++ {
		if n == 10 {
			t.Fatal("wrapped answers do not count")
		}
	}

	s.Policy("maker", `path "auth/token/create" { capabilities = ["update"] }`)
	maker := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"maker"}})
	fill(s, maker.Token)
	child, err := s.As(maker.Token, engine.Write, "auth/token/create", "{}")
	if err != nil {
		t.Fatal(err)
	}
	if err := note(s, child.Text("token"), 0); !fault.Is(err, fault.Exhausted) {
		t.Errorf("a token that another has made has a budget of its own: %v", err)
	}

	carl, _ := s.Login("staff", `{"name": "carl"}`)
	if n := fill(s, carl); n > 5 {
		t.Errorf("the namespace has 40 KiB, and a third caller %d of them", n)
	}
	if err := note(team, team.Token(&conclavev1.CreateTokenRequest{Policies: []string{"default"}, NoParent: true}).Token, 0); err != nil {
		t.Errorf("another namespace: %v", err)
	}
}

// What is counted is worked out by each node, also when it opens the state, and of two writers at
// the same time the second counts the first.
func TestWhatIsHeldIsCountedRight(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	s.Op(engine.Write, "sys/quotas/config", `{"max_entity_bytes": 16384}`)
	ann, _ := s.Login("staff", `{"name": "ann"}`)
	fill(s, ann)
	s.By(ann).Must(engine.Delete, "cubbyhole/0", new(conclavev1.Json))
	s.Node.BeforeCommit = func() {
		if err := note(s, ann, 98); err != nil {
			t.Errorf("there is room for one more: %v", err)
		}
	}
	if err := note(s, ann, 97); !fault.Is(err, fault.Exhausted) {
		t.Errorf("two writers at the same time share the room for one: %v", err)
	}
	ended, end := context.WithCancel(t.Context())
	end()
	if err := s.Core.Run(ended); err != nil || !s.Core.Sealed() { // a node that ends seals itself
		t.Fatal(err)
	}
	if err := note(s.Unseal(), ann, 99); !fault.Is(err, fault.Exhausted) {
		t.Errorf("a node that has just opened the state counts from nothing: %v", err)
	}
}
