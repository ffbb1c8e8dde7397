package operator

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

func TestRotationPoliciesThatNeedAStep(t *testing.T) {
	t.Parallel()
	const report = "conclave rotation report --only no-rotator --namespace eu"
	for _, c := range []struct {
		policy          *conclavev1.RotationPolicy
		object, command string
	}{
		{
			&conclavev1.RotationPolicy{Path: "secret/a", Rotator: "webhook", Webhook: "keys"},
			"the webhook keys of the rotation policy p", "conclave rotation policy create p strict=true --namespace eu",
		},
		{&conclavev1.RotationPolicy{Path: "secret/*", Rotator: "webhook", Webhook: "keys", Strict: true}, "", ""},
		{&conclavev1.RotationPolicy{Path: "secret/*", Rotator: "generate"}, "the rotation policy p", report},
		{&conclavev1.RotationPolicy{Class: "password", Rotator: "generate"}, "the rotation policy p", report},
		{&conclavev1.RotationPolicy{Path: "secret/a", Rotator: "generate"}, "", ""},
		{&conclavev1.RotationPolicy{Path: "secret/*"}, "", ""},
	} {
		s := &stepSearch{namespace: "eu"}
		c.policy.Name = "p"
		s.checkRotationPolicy(c.policy)
		if got := append(s.steps, upgradeStep{})[0]; len(s.steps) > 1 || got.Object != c.object || got.Command != c.command {
			t.Errorf("%v has the steps %+v", c.policy, s.steps)
		}
	}
}
