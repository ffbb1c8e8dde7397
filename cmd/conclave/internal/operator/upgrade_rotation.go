package operator

import (
	"context"
	"errors"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// findChangedRotationPolicies is one of stepChecks. It finds the policies that rotate less after
// the upgrade.
func findChangedRotationPolicies(ctx context.Context, s *stepSearch) {
	var policies struct {
		Keys []string `json:"keys"`
	}
	if err := cli.Request(ctx, s.cluster, "list", "sys/rotation/policies", nil, &policies); err != nil && !errors.Is(err, client.ErrNotFound) {
		s.addFailure("the rotation policies", err)
	}
	for _, name := range policies.Keys {
		if p, err := s.cluster.Rotation().Policy(ctx, name); err != nil {
			s.addFailure("the rotation policy "+name, err)
		} else {
			s.checkRotationPolicy(p)
		}
	}
}

// checkRotationPolicy names each generate policy for more than one path, because 0.7.0 does not say
// which values it has generated.
func (s *stepSearch) checkRotationPolicy(p *conclavev1.RotationPolicy) {
	selectsMany := p.Path == "" || strings.HasSuffix(p.Path, "*")
	switch {
	case p.Rotator == "webhook" && !p.Strict:
		s.add("the webhook "+p.Webhook+" of the rotation policy "+p.Name,
			`its rotations will fail unless each response has the request's "id", and that to the step create has "pending"; `+
				"check its service, and have 0.7.0 require that too", "conclave rotation policy create "+advice.Quote(p.Name)+" strict=true")
	case p.Rotator == "generate" && selectsMany:
		s.add("the rotation policy "+p.Name, "it will skip the values that Conclave did not generate, also in break-glass orders; "+
			"after the upgrade, list them, and write a policy for the exact path of each that can be random", "conclave rotation report --only no-rotator")
	}
}
