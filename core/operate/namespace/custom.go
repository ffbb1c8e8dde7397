package namespace

import (
	"context"
	"errors"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const maxCustom = 64

// customize changes the facts that a namespace has of its owner's choice. An empty text removes
// one.
func customize(r *peerv1.NamespaceRecord, change map[string]string) error {
	var problems error
	for name, value := range change {
		problems = errors.Join(problems, engine.CheckLine("a name in custom_metadata", name, 128), engine.CheckLine("a value in custom_metadata", value, 512))
		if r.CustomMetadata == nil {
			r.CustomMetadata = map[string]string{}
		}
		if r.CustomMetadata[name] = value; value == "" {
			delete(r.CustomMetadata, name)
		}
	}
	if len(r.CustomMetadata) > maxCustom {
		return fault.New(fault.Invalid, "custom_metadata can have at most %d fields", maxCustom)
	}
	return problems
}

func (s *Store) patchNamespace(_ context.Context, call *engine.Call, in *conclavev1.CreateNamespaceRequest) (*conclavev1.Namespace, error) {
	tx := state.Whole(call.Tx)
	record, err := namespaceOf(tx, call.Path)
	if err != nil {
		return nil, err
	}
	if in.Description != "" {
		record.Description = in.Description
	}
	if err := errors.Join(engine.CheckLine("a description", record.Description, 512), customize(record, in.CustomMetadata)); err != nil {
		return nil, err
	}
	return describeNamespace(call.Path, record), put(tx, call.Path, record)
}
