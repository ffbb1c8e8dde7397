package client

import (
	"context"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// LostWrites describes the last restore, rollback, quorum recovery or forced promotion. Its Cause
// is empty if there was none.
func (c *Client) LostWrites(ctx context.Context) (*conclavev1.LostWrites, error) {
	return exchange(ctx, c, "read", "sys/lost-writes", nil, new(conclavev1.LostWrites))
}

// changesPerRequest is small, because each change can wait for a database.
const changesPerRequest = 25

// ReplayLostWrites repeats or names the withdrawals of access among lost writes. It skips those
// that an earlier call has handled.
func (c *Client) ReplayLostWrites(ctx context.Context, changes []*conclavev1.SnapshotChange, logs []*conclavev1.ReplayedLog) (*conclavev1.ReplayLostWritesResponse, error) {
	var requests []*conclavev1.ReplayLostWritesRequest
	for some := range slices.Chunk(changes, changesPerRequest) {
		requests = append(requests, &conclavev1.ReplayLostWritesRequest{Changes: some})
	}
	total := new(conclavev1.ReplayLostWritesResponse)
	for _, in := range append(requests, &conclavev1.ReplayLostWritesRequest{Logs: logs}) {
		out, err := exchange(ctx, c, "write", "sys/lost-writes/replay", in, new(conclavev1.ReplayLostWritesResponse))
		if err != nil {
			return nil, err
		}
		total.Notes, total.Failed = append(total.Notes, out.Notes...), total.Failed+out.Failed
	}
	return total, nil
}
