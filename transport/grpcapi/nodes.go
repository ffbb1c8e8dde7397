package grpcapi

import (
	"context"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/conclave-secrets/conclave/core"
)

// maxListedNodes bounds the size of the header.
const maxListedNodes = 64

// listNodes sends the addresses of the cluster's nodes to an authenticated client that asks for
// them. A node that is not ready may have been removed, or may have missed changes.
func (s *Server) listNodes(ctx context.Context, r *core.Request) {
	if s.Nodes == nil || len(metadata.ValueFromIncomingContext(ctx, "conclave-list-nodes")) == 0 || !s.Ready() || !s.Core.Authenticated(r) {
		return
	}
	if nodes := s.Nodes(); len(nodes) > 0 {
		_ = grpc.SetHeader(ctx, metadata.Pairs("conclave-nodes", strings.Join(nodes[:min(len(nodes), maxListedNodes)], ",")))
	}
}
