package client

import (
	"context"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// HeldMounts lists the PKI and SSH mounts that publish no revocation list, because a restore or a
// failover may have lost revocations. It includes the child namespaces.
func (c *Client) HeldMounts(ctx context.Context) (*conclavev1.HeldMounts, error) {
	return exchange(ctx, c, "read", "sys/revocations", &conclavev1.HeldMountsRequest{Recursive: true}, new(conclavev1.HeldMounts))
}

// Replay is what is known of the revocations that a mount may have lost.
type Replay struct {
	// Namespace is the path from the client's namespace to that of the mount.
	Namespace string
	// Lists are the last CRLs or the last KRL that the mount published.
	Lists [][]byte
	// Revocations are the lines of the field "revoked" of audit records.
	Revocations []string
	// Complete says that nothing else is to be replayed, so the mount can publish its lists again.
	Complete bool
}

// replayPage is how many revocations one request has.
const replayPage = 1000

// ReplayRevocations revokes again what a mount has lost. It can be repeated.
func (c *Client) ReplayRevocations(ctx context.Context, mount string, r *Replay) (*conclavev1.ReplayRevocationsResponse, error) {
	path := "sys/revocations/replay/" + mount
	if r.Namespace != "" {
		path = r.Namespace + "/" + path
	}
	var requests []*conclavev1.ReplayRevocationsRequest
	for lines := range slices.Chunk(slices.Compact(slices.Sorted(slices.Values(r.Revocations))), replayPage) {
		requests = append(requests, &conclavev1.ReplayRevocationsRequest{Revocations: lines})
	}
	total := new(conclavev1.ReplayRevocationsResponse)
	for _, in := range append(requests, &conclavev1.ReplayRevocationsRequest{Lists: r.Lists, Complete: r.Complete}) {
		for first := true; first || total.Remaining > 0; first = false {
			out, err := exchange(ctx, c, "write", path, in, new(conclavev1.ReplayRevocationsResponse))
			if err != nil {
				return nil, err
			}
			if first {
				total.Present, total.Unknown = total.Present+out.Present, total.Unknown+out.Unknown
			}
			total.Added += out.Added
			total.Remaining, total.Uncovered, total.Generated, total.Held = out.Remaining, out.Uncovered, out.Generated, out.Held
		}
	}
	return total, nil
}

// AcceptLostRevocations lets a mount publish its revocation lists without a replay.
func (c *Client) AcceptLostRevocations(ctx context.Context, mount, reason string) error {
	_, err := exchange(ctx, c, "write", "sys/revocations/accept/"+mount, &conclavev1.AcceptLostRevocationsRequest{Reason: reason}, new(conclavev1.Nothing))
	return err
}
