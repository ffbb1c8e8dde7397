package inventory

import (
	"cmp"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/engine"
)

// ValueOf returns the current value of a KV secret, in a versioned or unversioned mount.
func ValueOf(m *mount.Mount, call *engine.Call) (*conclavev1.Value, error) {
	contract := m.Engine.Credentials
	switch {
	case contract.Values != nil:
		return contract.Values.Value(call, 0)
	case contract.Held == nil:
		return nil, engine.ErrNoSecret
	}
	held, err := contract.Held(call)
	if len(held) == 0 {
		return nil, cmp.Or(err, error(engine.ErrNoSecret))
	}
	return &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: held[0].Data}}, nil
}
