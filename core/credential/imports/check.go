package imports

import (
	"context"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const checkTimeout = 20 * time.Second

// check runs on the leader only: every further node would repeat a rejected password, and could
// lock an account that Vault still uses.
func (r *request) check(ctx context.Context, in *conclavev1.ImportCheckRequest) (*conclavev1.ImportCheckResponse, error) {
	if err := engine.CheckPath(in.Path); err != nil {
		return nil, err
	}
	m, rest := r.Mounts.Of(r.tx.View, in.Path)
	if m == nil {
		return nil, invalid("there is no mount at %.128q", in.Path)
	}
	r.call.Audit("checked", in.Path)
	if m.Engine.Importer == nil || m.Engine.Importer.Probe == nil {
		return new(conclavev1.ImportCheckResponse), nil
	}
	call := r.inside(m)
	call.Path = rest
	probe, err := m.Engine.Importer.Probe(call)
	if err != nil {
		return &conclavev1.ImportCheckResponse{Error: fault.From(err).Msg}, nil
	}
	if probe == nil {
		return new(conclavev1.ImportCheckResponse), nil
	}
	return engine.Ask(ctx, r.call, "probe", func(ctx context.Context) (*conclavev1.ImportCheckResponse, error) {
		ctx, cancel := context.WithTimeout(ctx, checkTimeout)
		defer cancel()
		notCovered, err := probe(ctx)
		if err != nil { // as an error of the request, it could make the client retry
			return &conclavev1.ImportCheckResponse{Error: fault.From(err).Msg}, nil
		}
		return &conclavev1.ImportCheckResponse{Connected: true, NotCovered: notCovered}, nil
	})
}
