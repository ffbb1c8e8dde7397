package backup

import (
	"context"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/bucket"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// presign lets the caller download one snapshot without learning the secret access key.
func presign(ctx context.Context, call *engine.Call, in *conclavev1.FetchSnapshotRequest) (*conclavev1.FetchSnapshotResponse, error) {
	r, err := load(state.Whole(call.Tx))
	if err != nil {
		return nil, err
	}
	a := r.named(in.Name)
	if a.GetSize() == 0 {
		return nil, fault.New(fault.NotFound, "the schedule has no snapshot of that name; see 'conclave operator snapshot list'")
	}
	if !inBucket(a.Location) || a.Location != locationOf(r.Schedule) {
		return nil, fault.New(fault.Precondition, "the snapshot is in %s, which is not the bucket of the current schedule; for another bucket, use 'conclave operator snapshot fetch --bucket'", a.Location)
	}
	b, err := bucket.New(r.Schedule)
	if err != nil {
		return nil, err
	}
	url, err := engine.Ask(ctx, call, "url", func(ctx context.Context) (string, error) { return b.Presign(ctx, objectOf(a)) })
	if err != nil {
		return nil, err
	}
	return &conclavev1.FetchSnapshotResponse{Url: url, Ca: r.Schedule.Ca, AllowLoopback: r.Schedule.AllowLoopback}, nil
}
