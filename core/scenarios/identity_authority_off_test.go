//go:build faults || lint

package scenarios_test

import (
	"testing"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// Each of these rules is needed. A manager of identities changes the entity of their second
// account: the rule denies the change, and without the rule the change widens their permissions.
func TestAuthorityIsNeeded(t *testing.T) {
	defer inject.Set()
	var rules []string
	for _, tt := range []struct{ rule, manager, second, entity, change string }{
		{"identity-enables", "manager", "wide", `{"disabled": true}`, `{"disabled": false}`},
		{"identity-takes", "manager", "wide", `{"policies": "no-b"}`, `{"policies": ""}`},
		{"identity-speaks", "manager", "colour", `{}`, `{"metadata": "colour=red"}`},
		{"identity-gives", "manager", "", `{}`, `{"policies": "wide"}`},
		{"identity-whole", "manager,wide,no-b", "", `{}`, `{"policies": "wide"}`},
	} {
		rules = append(rules, tt.rule)
		inject.Set()
		w := emptyWorld(t, 0)
		w.roles = map[string]string{"mal1": tt.manager, "mal2": tt.second}
		_, id := w.Login("staff", `{"name": "mal2"}`)
		path := "identity/entity/id/" + id
		w.Op(engine.Write, path, tt.entity)
		before := w.rights()
		if _, err := w.As(w.tokens[0], engine.Write, path, tt.change); !fault.Is(err, fault.Denied) {
			t.Errorf("with %s: %v", tt.rule, err)
		}
		inject.Set(tt.rule)
		if _, err := w.As(w.tokens[0], engine.Write, path, tt.change); err != nil || len(w.rights()) <= len(before) {
			t.Errorf("without %s the readable paths were %v and are %v: %v", tt.rule, before, w.rights(), err)
		}
	}
	inject.Set(rules...)
	for seed := range uint64(100) {
		if _, story := newAuthorityWorld(t, seed).widen(); story != "" {
			return
		}
	}
	t.Error("the search of TestIdentityCallsWidenNothing finds nothing even without the rules")
}
