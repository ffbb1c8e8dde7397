package client

import (
	"context"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Rotation reaches the rotation of secrets. Paths begin with the mount, as in secret/app/db.
type Rotation struct{ cluster *Client }

// Rotation returns the rotation of the secrets in the client's namespace.
func (c *Client) Rotation() Rotation { return Rotation{c} }

// WritePolicy creates a policy, or changes the fields that are set.
func (r Rotation) WritePolicy(ctx context.Context, p *conclavev1.RotationPolicy) error {
	_, err := exchange(ctx, r.cluster, "write", "sys/rotation/policies/"+p.Name, p, new(conclavev1.RotationEmpty))
	return err
}

// Why returns which policy counts for a secret, when it is due, and how far its rotation is.
func (r Rotation) Why(ctx context.Context, path string) (*conclavev1.RotationWhy, error) {
	return exchange(ctx, r.cluster, "read", "sys/rotation/why/"+path, nil, new(conclavev1.RotationWhy))
}

// Rotate begins a rotation, and returns whom it concerns. The options may be nil.
func (r Rotation) Rotate(ctx context.Context, path string, options *conclavev1.RotateRequest) (*conclavev1.RotationImpact, error) {
	return exchange(ctx, r.cluster, "write", "sys/rotation/rotate/"+path, options, new(conclavev1.RotationImpact))
}

// Report returns the state of all secrets whose metadata the caller may read.
func (r Rotation) Report(ctx context.Context) (*conclavev1.RotationReport, error) {
	return exchange(ctx, r.cluster, "read", "sys/rotation/report", nil, new(conclavev1.RotationReport))
}
