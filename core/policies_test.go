package core_test

import (
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Only the number and the length of policies were bounded, so one tenant's could take the memory of
// all nodes.
func TestRulesAreBounded(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	write := func(name string, rules int) error {
		var text strings.Builder
		for i := range rules {
			fmt.Fprintf(&text, "path \"%x\"{policy=\"read\"}\n", i)
		}
		_, err := s.Do(s.Request(engine.Write, "sys/policies/acl/"+name, &conclavev1.WritePolicyRequest{Policy: text.String()}))
		return err
	}
	for i := range 5 {
		if err := write(fmt.Sprint("p", i), 19_000); err != nil {
			t.Fatal(err)
		}
	}
	if err := write("more", 6000); !fault.Is(err, fault.Exhausted) {
		t.Errorf("more than 100,000 rules in a namespace: %v", err)
	}
	if err := write("p1", 18_000); err != nil {
		t.Errorf("a policy gets smaller: %v", err)
	}
	for policies, ok := range map[string]bool{"p0": true, "p0 p1": false} {
		by := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: strings.Fields(policies)}).Token)
		if _, err := by.Lookup(); ok != (err == nil) || !ok && !strings.Contains(err.Error(), "assign fewer policies") {
			t.Errorf("an identity with %s: %v", policies, err)
		}
	}
}
