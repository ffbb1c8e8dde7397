package grpcapi

import (
	"cmp"
	"context"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

type transit struct{ *Server }

type transitRequest interface {
	proto.Message
	GetMount() string
	GetName() string
}

// operate sends a request to MOUNT/OPERATION/NAME.
func (s *transit) operate(ctx context.Context, operation string, in transitRequest) (*conclavev1.TransitResponse, error) {
	if in.GetName() == "" || strings.Contains(in.GetName(), "/") {
		return nil, fault.New(fault.Invalid, "specify the name of a key, without a slash")
	}
	return one[*conclavev1.TransitResponse](ctx, s.Server, engine.Write, at(cmp.Or(in.GetMount(), "transit"), operation, in.GetName()), in)
}

func (s *transit) Encrypt(ctx context.Context, in *conclavev1.TransitEncryptRequest) (*conclavev1.TransitResponse, error) {
	return s.operate(ctx, "encrypt", in)
}

func (s *transit) Decrypt(ctx context.Context, in *conclavev1.TransitDecryptRequest) (*conclavev1.TransitResponse, error) {
	return s.operate(ctx, "decrypt", in)
}

func (s *transit) Rewrap(ctx context.Context, in *conclavev1.TransitRewrapRequest) (*conclavev1.TransitResponse, error) {
	return s.operate(ctx, "rewrap", in)
}

func (s *transit) GenerateDataKey(ctx context.Context, in *conclavev1.TransitDataKeyRequest) (*conclavev1.TransitResponse, error) {
	if in.WrappedOnly {
		return s.operate(ctx, "datakey/wrapped", in)
	}
	return s.operate(ctx, "datakey/plaintext", in)
}

func (s *transit) Sign(ctx context.Context, in *conclavev1.TransitSignRequest) (*conclavev1.TransitResponse, error) {
	return s.operate(ctx, "sign", in)
}

func (s *transit) Verify(ctx context.Context, in *conclavev1.TransitVerifyRequest) (*conclavev1.TransitResponse, error) {
	return s.operate(ctx, "verify", in)
}

func (s *transit) HMAC(ctx context.Context, in *conclavev1.TransitHMACRequest) (*conclavev1.TransitResponse, error) {
	return s.operate(ctx, "hmac", in)
}
