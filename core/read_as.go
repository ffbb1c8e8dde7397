package core

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// readAs sends a read or list for a caller of the root namespace who is already authenticated. The
// request is authorized and audited like any other, but not charged. Evidence is built from such
// reads (docs/internals/design/governance.md#evidence).
func (c *Core) readAs(ctx context.Context, caller *access.Caller, namespace string, verb engine.Verb, path string, in proto.Message) (proto.Message, error) {
	if verb.Changes() || caller == nil || caller.Namespace != "" {
		return nil, fault.New(fault.Internal, "a node can only read for a caller of the root namespace")
	}
	results, _, err := c.Do(ctx, &Request{
		ID: state.NewID(), Edge: "evidence", Namespace: namespace, Ops: []Op{{Verb: verb, Path: path, Input: in}}, as: caller, standing: true,
	})
	if err != nil {
		return nil, err
	}
	return results[0].Output, nil
}
