package kv1

import (
	"bytes"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

func restorer() *engine.Restorer {
	return &engine.Restorer{
		Compare: func(call *engine.Call, saved *engine.Record) (engine.Difference, error) {
			r, ok, err := call.Tx.Get(call.Path)
			return engine.Difference{Same: ok && bytes.Equal(r.Value, saved.Value), Replaces: true}, err
		},
		Request: func(call *engine.Call, saved *engine.Record, _ bool) (string, proto.Message, error) {
			return call.Path, &conclavev1.Json{Object: saved.Value}, nil
		},
	}
}
