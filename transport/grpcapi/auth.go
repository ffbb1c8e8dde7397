package grpcapi

import (
	"context"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/credential/lease"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

type auth struct{ *Server }

func (s *auth) Login(ctx context.Context, in *conclavev1.LoginRequest) (*conclavev1.LoginResponse, error) {
	return one[*conclavev1.LoginResponse](ctx, s.Server, engine.Write, in.Path, &conclavev1.LoginRequest{Input: in.Input, AcceptMfa: in.AcceptMfa})
}

func (s *auth) CreateToken(ctx context.Context, in *conclavev1.CreateTokenRequest) (*conclavev1.LoginResponse, error) {
	path := "auth/token/create"
	if in.Role != "" {
		path += "/" + in.Role
	}
	return one[*conclavev1.LoginResponse](ctx, s.Server, engine.Write, path, in)
}

func (s *auth) LookupToken(ctx context.Context, in *conclavev1.LookupTokenRequest) (*conclavev1.LookupTokenResponse, error) {
	if in.Token == "" && in.Accessor == "" {
		return one[*conclavev1.LookupTokenResponse](ctx, s.Server, engine.Read, "auth/token/lookup-self", in)
	}
	return one[*conclavev1.LookupTokenResponse](ctx, s.Server, engine.Write, "auth/token/lookup"+whose(in.Token, in.Accessor), in)
}

func (s *auth) RenewToken(ctx context.Context, in *conclavev1.RenewTokenRequest) (*conclavev1.LoginResponse, error) {
	return one[*conclavev1.LoginResponse](ctx, s.Server, engine.Write, "auth/token/renew"+whose(in.Token, in.Accessor), in)
}

func (s *auth) RevokeToken(ctx context.Context, in *conclavev1.RevokeTokenRequest) (*conclavev1.RevokeTokenResponse, error) {
	path := "auth/token/revoke-orphan"
	if !in.Orphan {
		path = "auth/token/revoke" + whose(in.Token, in.Accessor)
	}
	return one[*conclavev1.RevokeTokenResponse](ctx, s.Server, engine.Write, path, in)
}

// whose ends the path of a call about a token, by how the token is named. Each way takes a right of
// its own.
func whose(token, accessor string) string {
	switch {
	case accessor != "":
		return "-accessor"
	case token != "":
		return ""
	}
	return "-self"
}

func (s *auth) WritePolicy(ctx context.Context, in *conclavev1.WritePolicyRequest) (*conclavev1.WritePolicyResponse, error) {
	return one[*conclavev1.WritePolicyResponse](ctx, s.Server, engine.Write, "sys/policies/acl/"+in.Name, in)
}

func (s *auth) ReadPolicy(ctx context.Context, in *conclavev1.ReadPolicyRequest) (*conclavev1.ReadPolicyResponse, error) {
	return one[*conclavev1.ReadPolicyResponse](ctx, s.Server, engine.Read, "sys/policies/acl/"+in.Name, in)
}

func (s *auth) ListPolicies(ctx context.Context, in *conclavev1.ListPoliciesRequest) (*conclavev1.ListPoliciesResponse, error) {
	return one[*conclavev1.ListPoliciesResponse](ctx, s.Server, engine.List, "sys/policies/acl", in)
}

func (s *auth) DeletePolicy(ctx context.Context, in *conclavev1.DeletePolicyRequest) (*conclavev1.DeletePolicyResponse, error) {
	return one[*conclavev1.DeletePolicyResponse](ctx, s.Server, engine.Delete, "sys/policies/acl/"+in.Name, in)
}

func (s *auth) Why(ctx context.Context, in *conclavev1.WhyRequest) (*conclavev1.WhyResponse, error) {
	path := "sys/policies/why"
	if in.Accessor == "" && in.EntityId == "" {
		path += "-self"
	}
	return one[*conclavev1.WhyResponse](ctx, s.Server, engine.Read, path, in)
}

func (s *auth) ListPaths(ctx context.Context, in *conclavev1.PathsRequest) (*conclavev1.PathsResponse, error) {
	path := "sys/policies/paths"
	if in.Accessor == "" && in.EntityId == "" {
		path += "-self"
	}
	return one[*conclavev1.PathsResponse](ctx, s.Server, engine.Read, path, in)
}

type generic struct{ *Server }

func (s *generic) Call(ctx context.Context, in *conclavev1.CallRequest) (*conclavev1.CallResponse, error) {
	verb := engine.Verb(in.Verb)
	switch verb {
	case engine.Read, engine.List, engine.Write, engine.Patch, engine.Delete:
	default:
		return nil, fault.New(fault.Invalid, "the verb must be read, list, write, patch or delete")
	}
	input := &conclavev1.CallRequest{Input: in.Input, IgnoreUnknown: in.IgnoreUnknown, MustBeNew: in.MustBeNew, Expected: in.Expected}
	r, err := request(ctx, core.Op{Verb: verb, Path: in.Path, Input: input})
	if err != nil {
		return nil, err
	}
	r.WrapTTL = time.Duration(min(in.WrapTtlSeconds, 1<<32)) * time.Second
	results, err := s.answer(ctx, r)
	if err != nil {
		return nil, err
	}
	lease.Name(results[0].Output, in.Path, r.Ops[0].Path)
	out := &conclavev1.CallResponse{Warnings: results[0].Warnings}
	if leased, ok := results[0].Output.(*conclavev1.Leased); ok {
		out.Lease = leased.Lease
	}
	if results[0].Output != nil {
		out.Output, err = s.Core.Encode(results[0].Output)
	}
	return out, err
}
