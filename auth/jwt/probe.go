package jwt

import (
	"context"

	"github.com/conclave-secrets/conclave/engine"
)

// probe bypasses the cached keys, which would hide an outage for a day.
func probe(call *engine.Call) (engine.Probe, error) {
	config, err := loadConfig(call)
	if err != nil || sourceOf(config).address() == "" {
		return nil, err
	}
	return func(ctx context.Context) (notCovered string, err error) {
		if config.OidcClientId != "" {
			notCovered = "the client secret and the redirect URIs are not tested, because that takes a user's login"
		}
		_, err = sourceOf(config).try(ctx)
		return notCovered, err
	}, nil
}
