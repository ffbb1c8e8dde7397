package demo

import (
	"testing"

	"github.com/conclave-secrets/conclave/internal/testguide"
)

func TestTeamPoliciesAreThoseOfTheManual(t *testing.T) {
	t.Parallel()
	for name, text := range map[string]string{"payments": leadPolicy, "payments-dev": developerPolicy} {
		if want := testguide.Policy(t, "get-started/onboard.md", name); text != want {
			t.Errorf("the manual's policy %s is:\n%s\nThe demo has:\n%s", name, want, text)
		}
	}
}
