package core_test

import (
	"fmt"
	"slices"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A batch token was looked for among those that are stored.
func TestCapabilitiesOfEveryKindOfToken(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Policy("app", `path "secret/data/app" { capabilities = ["read"] }`)
	for _, kind := range []string{"service", "batch"} {
		token := s.Token(&conclavev1.CreateTokenRequest{Type: kind, Policies: []string{"app"}})
		questions := map[string]string{"sys/capabilities": fmt.Sprintf(`{"token": %q, "path": "secret/data/app"}`, token.Token), "sys/capabilities-self": `{"path": "secret/data/app"}`}
		if kind == "service" { // the other has no accessor
			questions["sys/capabilities-accessor"] = fmt.Sprintf(`{"accessor": %q, "path": "secret/data/app"}`, token.Accessor)
		}
		for path, in := range questions {
			who := ""
			if path == "sys/capabilities-self" {
				who = token.Token
			}
			if got, err := s.As(who, engine.Write, path, in); err != nil || !slices.Equal(scenario.ListField(got, "capabilities"), []string{"read"}) {
				t.Errorf("%s of a %s token: %v, %v", path, kind, got, err)
			}
		}
	}
	for _, token := range []string{"cvb_x", "cvs_x", ""} {
		if _, err := s.As("", engine.Write, "sys/capabilities", fmt.Sprintf(`{"token": %q, "path": "x"}`, token)); !fault.Is(err, fault.Invalid) {
			t.Errorf("capabilities of %q: %v", token, err)
		}
	}
}
