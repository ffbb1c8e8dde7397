package kubernetes

import (
	"context"
	"errors"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// probe has an invalid token reviewed. Kubernetes stores no reviews.
func probe(call *engine.Call) (engine.Probe, error) {
	config, err := loadConfig(call.Tx)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) (notCovered string, err error) {
		if _, reviewer := reviewerOf(config); reviewer == "" {
			notCovered = "there is no reviewer token, so each pod needs the cluster role system:auth-delegator; if Vault used its own pod's token, write token_reviewer_jwt"
		}
		switch _, err = review(ctx, config, "", "conclave-import-verify"); {
		case errors.Is(err, errToken):
			err = nil
		case fault.Is(err, fault.Unavailable):
			err = fault.Wrap(err, fault.Precondition, "check kubernetes_host and kubernetes_ca_cert: %s", errors.Unwrap(err))
		}
		return notCovered, err
	}, nil
}
