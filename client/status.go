package client

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// lacksLeader reports whether a status is a reason to look for a node that has a leader. It never
// is for a client with assigned addresses.
func (n *nodes) lacksLeader(status *conclavev1.StatusResponse) bool {
	return n.learned != nil && (status.GetLeaderless() || status.GetNotReady())
}

// shouldAskOthers reports whether another node may know the state of the cluster better. A status
// with a confirmation already covers all nodes.
func (n *nodes) shouldAskOthers(status *conclavev1.StatusResponse) bool {
	if status.GetConfirmation() != nil {
		return false
	}
	return status.GetSealed() || n.lacksLeader(status)
}

func asksForConfirmation(in any) bool {
	r, _ := in.(*conclavev1.StatusRequest)
	return r.GetConfirm()
}

// nodeStatus is the status that a node has reported.
type nodeStatus struct {
	from   *node
	status *conclavev1.StatusResponse
}

// serving replaces the status of a sealed or leaderless node with that of a node that serves, if
// there is any. A node that was removed, has just started or is partitioned does not show the state
// of the cluster. If no node serves, an unsealed node takes precedence over a sealed one.
func (n *nodes) serving(ctx context.Context, first *node, in any, status *conclavev1.StatusResponse) {
	var best nodeStatus
	for asked := 0; asked == 0 || n.learned.await(ctx, asked); {
		list := n.all()
		found := n.bestUnsealed(ctx, list[min(asked, len(list)):], first, in)
		if found.from != nil && !n.lacksLeader(found.status) {
			best = found
			break
		}
		if best.from == nil && status.GetSealed() {
			best = found
		}
		asked = len(list)
	}
	if best.from == nil {
		return
	}
	n.leave(first)
	n.mu.Lock()
	if n.learned != nil && slices.Contains(n.list, best.from) { // leave may have chosen another partitioned node
		n.current.Store(best.from)
	}
	n.mu.Unlock()
	n.learned.served(best.from)
	proto.Reset(status)
	proto.Merge(status, best.status)
}

// bestUnsealed returns the first node to report that it serves, or else any unsealed node.
func (n *nodes) bestUnsealed(ctx context.Context, list []*node, skip *node, in any) (best nodeStatus) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan nodeStatus, len(list))
	for _, other := range list {
		go func() {
			s := &conclavev1.StatusResponse{Sealed: true}
			if other != skip {
				_ = other.attempt(ctx, patience, 0, conclavev1.Sys_Status_FullMethodName, in, s, nil) // then it does not serve
			}
			answers <- nodeStatus{other, s}
		}()
	}
	for range list {
		if r := <-answers; r.status.GetInitialized() && !r.status.GetSealed() {
			if best = r; !n.lacksLeader(r.status) {
				break
			}
		}
	}
	return best
}
