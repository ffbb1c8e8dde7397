package client

import (
	"context"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// serving replaces the status of a sealed node by that of one that serves, if there is any. A node
// that was removed or has just started is sealed while the cluster is not.
func (n *nodes) serving(ctx context.Context, sealed *node, in any, status *conclavev1.StatusResponse) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	list := n.all()
	answers := make(chan *conclavev1.StatusResponse, len(list))
	for _, other := range list {
		go func() {
			s := &conclavev1.StatusResponse{Sealed: true}
			if other != sealed {
				_ = other.attempt(ctx, patience, 0, conclavev1.Sys_Status_FullMethodName, in, s, nil) // then it does not serve
			}
			answers <- s
		}()
	}
	for range list {
		if s := <-answers; s.GetInitialized() && !s.GetSealed() {
			n.leave(sealed)
			proto.Reset(status)
			proto.Merge(status, s)
			return
		}
	}
}
