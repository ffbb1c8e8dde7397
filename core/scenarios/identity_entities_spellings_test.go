package scenarios_test

import (
	"fmt"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Names were compared byte by byte, so whoever was disabled came back as somebody new by a name in
// another spelling.
func TestDisabledInEverySpelling(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	for name, spellings := range map[string][]string{
		"ann@example.com": {"ann@example.com", "Ann@example.com", "ANN@EXAMPLE.COM", "ａｎｎ@example.com", " ann@example.com"},
		"Bob@Example.com": {"bob@example.com", "Bob@Example.com", "BOB@example.com"},
		"carl":            {"carl", "Carl", "CARL "},
		"Ján Novák":       {"ján novák", "JÁN  NOVÁK", "Ja\u0301n Nova\u0301k"},
	} {
		_, id := s.Login("robots", fmt.Sprintf(`{"name": %q}`, name))
		s.Op(engine.Write, "identity/entity/id/"+id, `{"disabled": true}`)
		for _, spelling := range spellings {
			if _, err := s.TryLogin("robots", fmt.Sprintf(`{"name": %q}`, spelling)); !fault.Is(err, fault.Denied) {
				t.Errorf("%s is disabled, and logs in as %q: %v", name, spelling, err)
			}
		}
		s.Op(engine.Write, "identity/entity/id/"+id, `{"disabled": false}`)
		s.Login("robots", fmt.Sprintf(`{"name": %q}`, name))
	}
}

func TestAnAddressIsOnePerson(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	token, ann := s.Login("robots", `{"name": "Ann@example.com"}`)
	s.Op(engine.Write, "identity/entity/id/"+ann, `{"policies": "dev"}`)
	for _, name := range []string{"Ann@example.com", "ann@example.com", "ANN@Example.com"} {
		other, id := s.Login("robots", fmt.Sprintf(`{"name": %q}`, name))
		if id != ann || !s.CanRead(other, "dev/x") {
			t.Errorf("%s is %s, not %s, or has not her policies", name, id, ann)
		}
	}
	// What looks alike and is another address to the provider could be had by somebody else.
	for _, name := range []string{"\u00aann@example.com", "\uff21nn@example.com"} {
		if _, id := s.Login("robots", fmt.Sprintf(`{"name": %q}`, name)); id == ann {
			t.Errorf("%q gets the entity of ann@example.com", name)
		}
	}
	accessor := s.MethodAccessor("robots")
	find := `{"alias_name": "ann@EXAMPLE.com", "alias_mount_accessor": "` + accessor + `"}`
	if id := s.Op(engine.Write, "identity/lookup/entity", find).Text("id"); id != ann {
		t.Errorf("she is not found: %q", id)
	}

	// Nobody gives the name to another entity by spelling it differently.
	spare := s.Op(engine.Write, "identity/entity", `{}`).Text("id")
	s.Policy("desk", `path "identity/*" { capabilities = ["create", "read", "update", "delete", "list"] }`)
	desk, _ := s.Login("staff", `{"name": "desk", "policies": "desk"}`)
	alias := `{"name": "ann@example.com", "mount_accessor": "` + accessor + `"`
	if _, err := s.As(desk, engine.Write, "identity/entity-alias", alias+`, "canonical_id": "`+spare+`"}`); !fault.Is(err, fault.Denied) {
		t.Errorf("the desk takes the name away: %v", err)
	}
	s.Op(engine.Write, "identity/entity-alias", alias+`, "custom_metadata": "a=b"}`)
	e := s.Op(engine.Read, "identity/entity/id/"+ann, "")
	if got := e["aliases"].([]any)[0].(map[string]any); got["name"] != "Ann@example.com" || got["custom_metadata"].(map[string]any)["a"] != "b" {
		t.Errorf("the alias has become %v", got)
	}
	id := e["aliases"].([]any)[0].(map[string]any)["id"].(string)
	s.Op(engine.Write, "identity/entity-alias/id/"+id, `{"name": "ann@example.com"}`)
	if _, again := s.Login("robots", `{"name": "Ann@example.com"}`); again != ann || !s.CanRead(token, "dev/x") {
		t.Error("she is somebody else once an operator spells her name differently")
	}

	// Two first logins at once, too.
	var first string
	s.Node.BeforeCommit = func() { _, first = s.Login("robots", `{"name": "Bob@example.com"}`) }
	if _, second := s.Login("robots", `{"name": "bob@example.com"}`); second != first {
		t.Errorf("bob is %s and %s", first, second)
	}
}

// A provider may have given names that differ in capitals alone to two people. None gets the rights
// of the other; and where such a name is an id, none is shut out with the other.
func TestNamesOfTwoPeople(t *testing.T) {
	t.Parallel()
	w := scenario.NewWorkload(t)
	w.Op(engine.Write, "auth/jwt/role/people", `{"role_type": "jwt", "user_claim": "preferred_username", "bound_audiences": "conclave"}`)
	login := func(role, claim, name string) (string, error) {
		r := w.Request(engine.Write, "auth/jwt/login", &conclavev1.JWTLoginRequest{Role: role, Jwt: w.IDP.Sign(map[string]any{claim: name, "aud": "conclave"})})
		r.Certificate = nil
		out, err := w.Do(r)
		if err != nil {
			return "", err
		}
		return out.(*conclavev1.LoginResponse).EntityId, nil
	}
	for role, claim := range map[string]string{"app": "sub", "people": "preferred_username"} {
		one, err := login(role, claim, claim+"-aB1")
		if err != nil {
			t.Fatal(err)
		}
		two, err := login(role, claim, claim+"-Ab1")
		if err != nil || one == two {
			t.Fatalf("%s: two callers are one entity, or %v", claim, err)
		}
		w.Op(engine.Write, "identity/entity/id/"+one, `{"disabled": true}`)
		if _, err := login(role, claim, claim+"-Ab1"); fault.Is(err, fault.Denied) != (claim != "sub") {
			t.Errorf("%s: one is disabled, and the other logs in: %v", claim, err)
		}
	}
	inline := w.Request(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"})
	inline.Certificate, inline.Method, inline.Token = nil, "auth/jwt", w.IDP.Sign(map[string]any{"sub": "sub-Ab1", "aud": "conclave"})
	w.Expect(0, inline, "a call of the one who is not disabled")
}

// A node that was sealed works out anew which names are one.
func TestSpellingsAfterASnapshot(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	_, id := s.Login("robots", `{"name": "Ann@example.com"}`)
	s.Op(engine.Write, "identity/entity/id/"+id, `{"disabled": true}`)
	scenario.CopyState(t, s.Node.FSM, s.Node.FSM)
	if _, err := s.TryLogin("robots", `{"name": "ann@EXAMPLE.com"}`); !fault.Is(err, fault.Denied) {
		t.Errorf("she is disabled, and logs in: %v", err)
	}
}
