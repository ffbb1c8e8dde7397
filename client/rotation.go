package client

import (
	"context"
	"encoding/json"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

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

// Policy returns a policy.
func (r Rotation) Policy(ctx context.Context, name string) (*conclavev1.RotationPolicy, error) {
	return exchange(ctx, r.cluster, "read", "sys/rotation/policies/"+name, nil, new(conclavev1.RotationPolicy))
}

// DeletePolicy deletes a policy. Rotations that are under way go on.
func (r Rotation) DeletePolicy(ctx context.Context, name string) error {
	_, err := r.cluster.Call(ctx, "delete", "sys/rotation/policies/"+name, nil)
	return err
}

// Why returns which policy counts for a secret, when it is due, and how far its rotation is.
func (r Rotation) Why(ctx context.Context, path string) (*conclavev1.RotationWhy, error) {
	return exchange(ctx, r.cluster, "read", "sys/rotation/why/"+path, nil, new(conclavev1.RotationWhy))
}

// Impact returns whom a rotation would concern.
func (r Rotation) Impact(ctx context.Context, path string) (*conclavev1.RotationImpact, error) {
	return exchange(ctx, r.cluster, "read", "sys/rotation/impact/"+path, nil, new(conclavev1.RotationImpact))
}

// Pause stops the rotations of a secret that would begin by themselves, or lets them go on.
func (r Rotation) Pause(ctx context.Context, path string, paused bool) error {
	_, err := exchange(ctx, r.cluster, "write", "sys/rotation/pause/"+path, &conclavev1.RotationPause{Paused: paused}, new(conclavev1.RotationEmpty))
	return err
}

// RequestException asks that a secret may live longer than its policy allows, until a time.
func (r Rotation) RequestException(ctx context.Context, path, reason string, until time.Time) (*conclavev1.RotationException, error) {
	in := &conclavev1.RotationException{Reason: reason, Expires: timestamppb.New(until)}
	return exchange(ctx, r.cluster, "write", "sys/rotation/exceptions/"+path, in, new(conclavev1.RotationException))
}

// Approve approves an exception as Why has shown it. It fails if its reason or end has changed.
func (r Rotation) Approve(ctx context.Context, seen *conclavev1.RotationException) error {
	_, err := exchange(ctx, r.cluster, "write", "sys/rotation/approve/"+seen.GetPath(), seen, new(conclavev1.RotationException))
	return err
}

// Rotate begins a rotation, and returns whom it concerns. The options may be nil.
func (r Rotation) Rotate(ctx context.Context, path string, options *conclavev1.RotateRequest) (*conclavev1.RotationImpact, error) {
	return exchange(ctx, r.cluster, "write", "sys/rotation/rotate/"+path, options, new(conclavev1.RotationImpact))
}

// Cancel stops the rotation of a secret that is in progress. The warnings say what may stay valid
// at its target.
func (r Rotation) Cancel(ctx context.Context, path, reason string) (warnings []string, err error) {
	input, _ := json.Marshal(map[string]string{"reason": reason}) // strings always encode
	response, err := r.cluster.Generic().Call(ctx, &conclavev1.CallRequest{Verb: "write", Path: "sys/rotation/cancel/" + path, Input: input})
	return response.GetWarnings(), err
}

// PreviewPolicy returns what WritePolicy would change.
func (r Rotation) PreviewPolicy(ctx context.Context, p *conclavev1.RotationPolicy) (*conclavev1.RotationPreview, error) {
	return exchange(ctx, r.cluster, "write", "sys/rotation/policies/"+p.Name+"/preview", p, new(conclavev1.RotationPreview))
}

// Report returns the state of all secrets whose metadata the caller may read.
func (r Rotation) Report(ctx context.Context) (*conclavev1.RotationReport, error) {
	return r.report(ctx, false)
}

// ReportRecursive is Report with the secrets of all child namespaces.
func (r Rotation) ReportRecursive(ctx context.Context) (*conclavev1.RotationReport, error) {
	return r.report(ctx, true)
}

func (r Rotation) report(ctx context.Context, recursive bool) (*conclavev1.RotationReport, error) {
	in := &conclavev1.RotationReportRequest{Limit: inventoryPage, Recursive: recursive}
	all, err := exchange(ctx, r.cluster, "read", "sys/rotation/report", in, new(conclavev1.RotationReport))
	for err == nil && all.GetNextAfter() != "" {
		in.After = all.GetNextAfter()
		page, err := exchange(ctx, r.cluster, "read", "sys/rotation/report", in, new(conclavev1.RotationReport))
		if err != nil {
			return nil, err
		}
		all.Secrets, all.NotCovered, all.NextAfter = append(all.Secrets, page.Secrets...), union(all.NotCovered, page.NotCovered), page.NextAfter
	}
	return all, err
}
