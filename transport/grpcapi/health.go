package grpcapi

import (
	"context"

	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
)

// quorumService is checked by clients whose request takes long, to tell a busy node from one that
// is cut off or whose leader is frozen.
const quorumService = "conclave.quorum"

// quorumHealth adds quorumService to the standard health service.
type quorumHealth struct {
	*health.Server
	confirm func(context.Context) error
}

func (h quorumHealth) Check(ctx context.Context, in *healthv1.HealthCheckRequest) (*healthv1.HealthCheckResponse, error) {
	if in.GetService() != quorumService {
		return h.Server.Check(ctx, in)
	}
	if h.confirm(ctx) != nil {
		return &healthv1.HealthCheckResponse{Status: healthv1.HealthCheckResponse_NOT_SERVING}, nil
	}
	return &healthv1.HealthCheckResponse{Status: healthv1.HealthCheckResponse_SERVING}, nil
}
