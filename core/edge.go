package core

import (
	"context"
	"iter"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/core/credential/lease"
	"github.com/conclave-secrets/conclave/engine"
)

// Encode writes an answer as JSON, in the form of the route that gives such answers. Edges that
// speak JSON all show the same.
func (c *Core) Encode(answer proto.Message) ([]byte, error) {
	answer = lease.Answer(answer)
	if encode := c.shapes[answer.ProtoReflect().Descriptor().FullName()]; encode != nil {
		return encode(answer)
	}
	return engine.Encode(answer)
}

// Reject audits a request that an edge could not authenticate, and returns the error to send.
func (c *Core) Reject(ctx context.Context, r *Request, err error) error {
	return (&call{core: c, request: r, began: time.Now()}).reject(ctx, err)
}

// BuiltIn yields core's own mounts by path.
func (c *Core) BuiltIn() iter.Seq2[string, *engine.Engine] {
	return func(yield func(string, *engine.Engine) bool) {
		for path, m := range c.mounts.BuiltIn {
			if !yield(path, m.Engine) {
				return
			}
		}
	}
}
