package server_test

import (
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/server"
)

// Every request in the egress table is denied under a control group. Those of secrets engines are
// also denied to an operator if the mount requires approval. The tests of core cover the other
// rows.
func TestEgressRequestsNeedApproval(t *testing.T) {
	t.Parallel()
	s := coretest.New(t, coretest.Options{Engines: server.Engines, Methods: server.Methods}).Unseal()
	s.JSON(engine.Write, "identity/group/name/security", "{}")
	s.Must(engine.Write, "sys/policies/acl/all", &conclavev1.WritePolicyRequest{Policy: `path "*" {
		capabilities = ["create", "read", "update", "sudo"]
		control_group = { factor "second" { identity { group_names = ["security"] approvals = 1 } } }
	}`})
	for _, e := range server.Methods {
		s.JSON(engine.Write, "sys/auth/"+e.Type, fmt.Sprintf(`{"type": %q}`, e.Type))
	}
	for _, e := range server.Engines {
		kind := e.Type
		if kind == "kv" {
			kind = "kv-v2"
		}
		s.JSON(engine.Write, "sys/mounts/"+e.Type, fmt.Sprintf(`{"type": %q}`, kind))
	}
	controlled := s.Person("alice", "all")
	for _, e := range egresses(s) {
		if e.needs() != nil {
			controlled.Rejects(e.Verb, e.path(), "{}", "requires approval")
		}
	}
	for _, e := range server.Engines {
		s.JSON(engine.Write, "sys/approval-requirements/"+e.Type, `{"approvers": ["group:security"]}`)
		for _, r := range e.Routes {
			if name := coretest.RouteName(e.Type, &r); r.Impact.Egress != "" && !r.Anonymous {
				_, err := s.Do(s.Request(r.Verb, e.Type+"/"+coretest.Fill(r.Pattern, "x"), r.Input()))
				if err == nil || !strings.Contains(err.Error(), "requires approval") {
					t.Errorf("%s: got %v", name, err)
				}
			}
		}
	}
}

func TestOneCredentialNeedsApproval(t *testing.T) {
	t.Parallel()
	s := coretest.New(t, coretest.Options{Engines: server.Engines}).Unseal()
	s.Person("bob")
	s.JSON(engine.Write, "sys/mounts/totp", `{"type": "totp"}`)
	for _, name := range []string{"root", "other"} {
		s.JSON(engine.Write, "totp/keys/"+name, `{"generate": true, "issuer": "a", "account_name": "b"}`)
	}
	s.Rejects(engine.Write, "sys/approval-requirements/totp/code/root", `{"approvers": ["bob"]}`, "cannot have its own requirement")
	s.JSON(engine.Write, "sys/approval-requirements/totp/keys/root", `{"approvers": ["bob"]}`)
	s.Rejects(engine.Read, "totp/code/root", "", "requires approval")
	s.Rejects(engine.Write, "totp/keys/root", "{}", "requires approval")
	s.JSON(engine.Read, "totp/code/other", "")
}
