package client

import (
	"context"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// serving replaces the status of a sealed node by that of one that serves, if there is any. A node
// that was removed or has just started is sealed while the cluster is not.
func (n *nodes) serving(ctx context.Context, sealed *node, in any, status *conclavev1.StatusResponse) {
	for asked := 0; asked == 0 || n.learned.await(ctx, asked); {
		list := n.all()
		if from, s := firstServing(ctx, list[min(asked, len(list)):], sealed, in); from != nil {
			n.leave(sealed)
			n.learned.served(from)
			proto.Reset(status)
			proto.Merge(status, s)
			return
		}
		asked = len(list)
	}
}

func firstServing(ctx context.Context, list []*node, sealed *node, in any) (*node, *conclavev1.StatusResponse) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type response struct {
		from   *node
		status *conclavev1.StatusResponse
	}
	answers := make(chan response, len(list))
	for _, other := range list {
		go func() {
			s := &conclavev1.StatusResponse{Sealed: true}
			if other != sealed {
				_ = other.attempt(ctx, patience, 0, conclavev1.Sys_Status_FullMethodName, in, s, nil) // then it does not serve
			}
			answers <- response{other, s}
		}()
	}
	for range list {
		if r := <-answers; r.status.GetInitialized() && !r.status.GetSealed() {
			return r.from, r.status
		}
	}
	return nil, nil
}
