package grpcapi

import (
	"context"
	"encoding/json"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/internal/failover"
)

// maxListedNodes bounds the size of the header.
const maxListedNodes = 64

// listNodes sends the addresses of the cluster's nodes to an authenticated client that asks for
// them. A node that is not ready may have been removed, or may have missed changes.
func (s *Server) listNodes(ctx context.Context, r *core.Request) {
	if s.Nodes == nil || len(metadata.ValueFromIncomingContext(ctx, failover.RequestHeader)) == 0 || !s.Ready() {
		return
	}
	authenticated := s.Core.Authenticated(r)
	if s.describePair(ctx, authenticated); !authenticated {
		return
	}
	if nodes := s.Nodes(); len(nodes) > 0 {
		_ = grpc.SetHeader(ctx, metadata.Pairs("conclave-nodes", strings.Join(nodes[:min(len(nodes), maxListedNodes)], ",")))
	}
}

// describePair also tells other callers whether the cluster serves: a client whose token has
// expired must find the cluster where it can log in. A cluster that does not serve also names its
// partner, as its errors do, so that an invitation can follow a failover.
func (s *Server) describePair(ctx context.Context, authenticated bool) {
	report := s.Core.Replication.ForClients()
	if report == nil {
		return
	}
	if !authenticated {
		report.Self = nil
	}
	if !authenticated && report.Serving {
		report.Partner = nil
	}
	if text, err := json.Marshal(report); err == nil {
		_ = grpc.SetHeader(ctx, metadata.Pairs(failover.Header, string(text)))
	}
}
