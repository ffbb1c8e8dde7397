package operator

import (
	"context"
	"fmt"
	"slices"

	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// serviceAccount matches the name of a pod's identity with the auth method kubernetes or jwt.
var serviceAccount = lazyregexp.New(`^([a-z0-9-]+/|system:serviceaccount:[a-z0-9-]+:)[a-z0-9.-]+$`)

// isInPod reports whether a process presents a service account token with each request, as every
// injected container does.
func (p runProcess) isInPod() bool { return p.Kind == "instance" && serviceAccount.MatchString(p.Name) }

// findInjectedServices is one of stepChecks. It names every pod that runs "conclave run".
func findInjectedServices(ctx context.Context, s *stepSearch) {
	for _, secret := range s.secretsInUse(ctx) {
		pods := slices.DeleteFunc(slices.Clone(secret.processes), func(p runProcess) bool { return !p.isInPod() })
		if len(pods) == 0 {
			continue
		}
		s.add(fmt.Sprintf("the pods with the variables of %s: %s", secret.path, placesOf(pods)),
			"a new pod will read its variables only once; move each service to the sync controller, as the changelog shows, "+
				"or run 'kubectl rollout restart' after each change. An injected Job needs no change. "+
				"Release 0.7.0 does not show whether the injector or the pod's own command starts conclave run", "conclave read "+advice.Quote(secret.readersRoute))
	}
}
