package scenarios_test

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// What is enabled or moved to a path answers there, or is refused. Calls below auth/token go to the
// method of tokens, so others below it never answered.
func TestNothingIsEnabledWhereItNeverAnswers(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	s.NewNamespace("team")
	for _, name := range []string{"token", "token/x", "tune", "x/tune", "auth", "auth/x", "sys", "login", "team/x", "cubbyhole", "token2"} {
		refused := strings.HasPrefix(name+"/", "token/") || name == "x/tune"
		for _, move := range []bool{false, true} {
			path, in := "sys/auth/"+name, `{"type": "staff"}`
			if move {
				s.Op(engine.Write, "sys/auth/before", in)
				path, in = "sys/remount", `{"from": "auth/before", "to": "auth/`+name+`"}`
			}
			_, err := s.As("", engine.Write, path, in)
			if refused != fault.Is(err, fault.Invalid) || !refused && err != nil {
				t.Errorf("the auth method %s, moved %t: %v", name, move, err)
			}
			if err != nil {
				_, _ = s.As("", engine.Delete, "sys/auth/before", "")
				continue
			}
			if _, err := s.TryLogin(name, `{"name": "ann"}`); err != nil {
				t.Errorf("the auth method %s, moved %t, does not answer: %v", name, move, err)
			}
			if got := s.Op(engine.Read, "sys/auth/"+name, "").Text("type"); got != "staff" {
				t.Errorf("the auth method %s has the type %q", name, got)
			}
			s.Op(engine.Read, "sys/auth/"+name+"/tune", "")
			s.Op(engine.Delete, "sys/auth/"+name, "")
		}
	}
	for _, name := range []string{"auth", "auth/x", "sys/x", "identity/x", "cubbyhole/x", "team", "team/x", "x/tune", "tune", "x/auth", "x/sys", "x/auth/token", "data", "mounts", "token"} {
		for _, move := range []bool{false, true} {
			path, in := "sys/mounts/"+name, `{"type": "kv"}`
			if move {
				s.Op(engine.Write, "sys/mounts/before", in)
				path, in = "sys/remount", `{"from": "before", "to": "`+name+`"}`
			}
			_, err := s.As("", engine.Write, path, in)
			if err != nil {
				_, _ = s.As("", engine.Delete, "sys/mounts/before", "")
				continue
			}
			if _, err := s.As("", engine.Write, name+"/k", `{"a": 1}`); err != nil {
				t.Errorf("the mount %s, moved %t, does not answer: %v", name, move, err)
			}
			s.Op(engine.Read, name+"/k", "")
			s.Op(engine.Read, "sys/mounts/"+name+"/tune", "")
			s.Op(engine.Delete, "sys/mounts/"+name, "")
		}
	}
}

// The release took such methods.
func TestShadowedMethodsCanBeRemoved(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	store := func(path string) {
		v, _ := state.From(s.Node.FSM.State())
		tx := v.Begin(true)
		r, _, err := tx.Get("core/mounts")
		table := new(peerv1.MountTable)
		if err != nil || proto.Unmarshal(r.Value, table) != nil {
			t.Fatal(err)
		}
		table.Entries = append(table.Entries, &peerv1.MountTable_Entry{Id: "0123456789ab", Mount: &conclavev1.Mount{Path: path, Type: "staff"}})
		b, err := proto.Marshal(table)
		if err != nil {
			t.Fatal(err)
		}
		tx.Put("core/mounts", &engine.Record{Value: b})
		if verdict, err := s.Node.Propose(context.Background(), tx.Txn()); err != nil || !verdict.Committed() {
			t.Fatal(verdict, err)
		}
	}
	store("auth/token/x")
	if got := s.Op(engine.Read, "sys/auth/token/x", "").Text("type"); got != "staff" {
		t.Errorf("it has the type %q", got)
	}
	s.Op(engine.Write, "sys/remount", `{"from": "auth/token/x", "to": "auth/y"}`)
	if _, err := s.TryLogin("y", `{"name": "ann"}`); err != nil {
		t.Errorf("it does not answer where it was moved to: %v", err)
	}
	s.Op(engine.Delete, "sys/auth/y", "")
	store("auth/token/x")
	s.Op(engine.Delete, "sys/auth/token/x", "")
	if _, err := s.As("", engine.Read, "sys/auth/token/x", ""); !fault.Is(err, fault.NotFound) {
		t.Errorf("after its removal: %v", err)
	}
}
