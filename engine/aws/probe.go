package aws

import (
	"context"

	"github.com/conclave-secrets/conclave/engine"
)

func (b *backend) probe(call *engine.Call) (engine.Probe, error) {
	clients, _, err := b.connect(call)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) (string, error) {
		_, err := clients.STS.Caller(ctx)
		return "STS accepts the credentials, but their IAM permissions are not tested", err
	}, nil
}
