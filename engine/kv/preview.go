package kv

import (
	"path"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// A preview is a secret with Index.Purge. Core deletes only that record, so a preview must have no
// private ones. See docs/internals/design/secrets.md#previews.

var errPreview = fault.New(fault.Precondition, "this secret is a preview; to change it, see --preview in 'conclave env set --help'")

func putPreview(call *engine.Call, in *conclavev1.PutRequest, expires time.Time) error {
	kind, value, err := checkValue(in.Value)
	if err != nil {
		return err
	}
	e, err := beginAny(call)
	if err != nil {
		return err
	}
	if !e.isNew && !e.index.Purge {
		return fault.New(fault.AlreadyExists, "%s is an ordinary secret; choose another name for the preview", call.Path)
	}
	if limit := call.Now.Add(time.Duration(e.lasts()) * time.Second); e.lasts() != 0 && limit.Before(expires) {
		expires = limit
	}
	e.index, e.writesPreview = e.index.DeletedAt(expires.Add(time.Second-1)), true
	_, err = e.write(kind, value, in.Metadata)
	return err
}

func markPreview(call *engine.Call, out *conclavev1.GetResponse) {
	out.PreviewOf = new(path.Join(call.Path, "../..", reference.Config))
	// A 0.4.0 client fails to resolve this, and so starts no program with only the overrides.
	out.References = []*conclavev1.Reference{{Name: "PREVIEW", File: true, Parts: []*conclavev1.ReferencePart{{Field: "a preview, which needs Conclave 0.5.0 or later"}}}}
	call.Warn("this preview has only its overrides of %s; 'conclave run' and 'conclave env' add the other variables", *out.PreviewOf)
}
