package variables

import (
	"context"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// maxHistory bounds the versions that one request opens.
const maxHistory = 50

func (s *Store) readHistory(_ context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.VariableHistory, error) {
	return s.begin(call).history(in)
}

func (r *request) history(*conclavev1.Nothing) (*conclavev1.VariableHistory, error) {
	c, err := r.find(r.call.Param("environment"))
	if err != nil {
		return nil, err
	}
	out, in := new(conclavev1.VariableHistory), new(conclavev1.ReadMetadataRequest)
	if err := r.imply(impact.Reveal, c, engine.Read, "metadata", in); err != nil || r.versionOf(c) == 0 {
		return out, err
	}
	metadata, err := r.fetch(c.in("metadata"), in)
	if err != nil {
		return nil, err
	}
	var before set
	versions := metadata.(*conclavev1.ReadMetadataResponse).Versions
	for _, v := range versions[max(len(versions)-maxHistory, 0):] {
		after, err := r.read(c, v.Version)
		changes := new(conclavev1.VariableChanges)
		switch {
		case fault.Is(err, fault.NotFound), fault.Is(err, fault.Precondition):
			changes.Notes = []string{fault.From(err).Msg}
		case err != nil:
			return nil, err
		case before == nil && v.Version > 1:
			changes.Notes = []string{"the version before it is not available"}
		default:
			changes = compare(before, after)
		}
		changes.Version, changes.Created, changes.CreatedBy = v.Version, v.Created, v.CreatedBy
		out.Versions, before = append(out.Versions, changes), after
	}
	slices.Reverse(out.Versions)
	return out, nil
}
