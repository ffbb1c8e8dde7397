package grpcapi

import (
	"context"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/engine"
)

type sys struct{ *Server }

func (s *sys) Status(ctx context.Context, in *conclavev1.StatusRequest) (*conclavev1.StatusResponse, error) {
	r, err := request(ctx, core.Op{Verb: engine.Read, Path: "sys/status", Input: in})
	if err != nil {
		return nil, err
	}
	defer s.listNodes(ctx, r)
	return s.Core.Status(ctx, r)
}

func (s *sys) Unseal(ctx context.Context, in *conclavev1.UnsealRequest) (*conclavev1.UnsealResponse, error) {
	r, err := request(ctx, core.Op{Verb: engine.Write, Path: "sys/unseal", Input: in})
	if err != nil {
		return nil, err
	}
	return s.Core.Unseal(ctx, r)
}

func (s *sys) Seal(ctx context.Context, in *conclavev1.SealRequest) (*conclavev1.SealResponse, error) {
	if _, err := one[*conclavev1.SealResponse](ctx, s.Server, engine.Write, "sys/seal", in); err != nil {
		return nil, err
	}
	return &conclavev1.SealResponse{Confirmation: s.Core.ConfirmSealed(ctx)}, nil
}

func (s *sys) ListMembers(ctx context.Context, in *conclavev1.ListMembersRequest) (*conclavev1.ListMembersResponse, error) {
	return one[*conclavev1.ListMembersResponse](ctx, s.Server, engine.Read, "sys/members", in)
}

func (s *sys) CreateJoinToken(ctx context.Context, in *conclavev1.CreateJoinTokenRequest) (*conclavev1.CreateJoinTokenResponse, error) {
	return one[*conclavev1.CreateJoinTokenResponse](ctx, s.Server, engine.Write, "sys/join-tokens", in)
}

func (s *sys) Join(ctx context.Context, in *conclavev1.JoinRequest) (*conclavev1.JoinResponse, error) {
	return one[*conclavev1.JoinResponse](ctx, s.Server, engine.Write, "sys/join", in)
}

func (s *sys) RemoveMember(ctx context.Context, in *conclavev1.RemoveMemberRequest) (*conclavev1.RemoveMemberResponse, error) {
	return one[*conclavev1.RemoveMemberResponse](ctx, s.Server, engine.Delete, "sys/members/"+in.NodeId, in)
}

func (s *sys) TransferLeadership(ctx context.Context, in *conclavev1.TransferLeadershipRequest) (*conclavev1.TransferLeadershipResponse, error) {
	return one[*conclavev1.TransferLeadershipResponse](ctx, s.Server, engine.Write, "sys/leader", in)
}

func (s *sys) IssueCertificate(ctx context.Context, in *conclavev1.IssueCertificateRequest) (*conclavev1.IssueCertificateResponse, error) {
	return one[*conclavev1.IssueCertificateResponse](ctx, s.Server, engine.Write, "sys/certificates", in)
}

func (s *sys) ListCertificates(ctx context.Context, in *conclavev1.ListCertificatesRequest) (*conclavev1.ListCertificatesResponse, error) {
	return one[*conclavev1.ListCertificatesResponse](ctx, s.Server, engine.Read, "sys/certificates", in)
}

func (s *sys) RevokeCertificate(ctx context.Context, in *conclavev1.RevokeCertificateRequest) (*conclavev1.RevokeCertificateResponse, error) {
	return one[*conclavev1.RevokeCertificateResponse](ctx, s.Server, engine.Delete, "sys/certificates/"+in.Serial, in)
}

func (s *sys) EnableMount(ctx context.Context, in *conclavev1.EnableMountRequest) (*conclavev1.EnableMountResponse, error) {
	return one[*conclavev1.EnableMountResponse](ctx, s.Server, engine.Write, "sys/mounts/"+in.GetMount().GetPath(), in)
}

func (s *sys) DisableMount(ctx context.Context, in *conclavev1.DisableMountRequest) (*conclavev1.DisableMountResponse, error) {
	return one[*conclavev1.DisableMountResponse](ctx, s.Server, engine.Delete, "sys/mounts/"+in.Path, in)
}

func (s *sys) ListMounts(ctx context.Context, in *conclavev1.ListMountsRequest) (*conclavev1.ListMountsResponse, error) {
	return one[*conclavev1.ListMountsResponse](ctx, s.Server, engine.Read, "sys/mounts", in)
}
