package core

import (
	"context"
	"strings"

	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
)

// Route finds the endpoint of Vault's API that a request's one operation is spelt as, and gives the
// operation the verb and path of its route. Where nothing answers, and while the node is sealed, Do
// tells what is wrong.
func (c *Core) Route(ctx context.Context, r *Request) mount.Endpoint {
	op := &r.Ops[0]
	_, done, err := c.use()
	if err != nil {
		op.Path = mount.Trim(op.Verb, op.Path)
		return mount.NoEndpoint(op.Verb, op.Path)
	}
	defer done()
	e, mounted := c.endpoint(c.cfg.FSM.State(), r)
	if !mounted { // perhaps it is so new that this node has not heard of it
		if newest, _, err := c.node.View(ctx); err == nil {
			e, _ = c.endpoint(newest, r)
		}
	}
	op.Verb, op.Path, op.Alias = e.Verb, e.Path, e.Alias
	return e
}

// endpoint leaves the path of the endpoint in the namespace that the request's path may begin with.
func (c *Core) endpoint(s *fsm.State, r *Request) (e mount.Endpoint, mounted bool) {
	placed := Request{Namespace: r.Namespace, Ops: []Op{r.Ops[0]}}
	op, e := &placed.Ops[0], mount.NoEndpoint(r.Ops[0].Verb, r.Ops[0].Path)
	v, err := state.Unsealed(s)
	if err != nil {
		return e, false
	}
	at, err := c.placeOf(v, &placed)
	if err != nil {
		return e, false
	}
	namespace := strings.TrimSuffix(r.Ops[0].Path, op.Path)
	e, mounted = c.mounts.Endpoint(at.View(), op.Verb, op.Path)
	e.Namespace, e.Path = namespace, namespace+e.Path
	return e, mounted
}
