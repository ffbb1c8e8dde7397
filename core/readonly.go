package core

import (
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// isReadOnly reports whether a request is one write to a route with engine.Route.ReadOnly. It looks
// at this node's state, which may lag: a request for an unknown mount goes to the leader, and
// operate checks the route again.
func (c *Core) isReadOnly(r *Request) bool {
	if len(r.Ops) != 1 || r.Ops[0].Verb != engine.Write || !c.mounts.MayBeReadOnly(r.Ops[0].Path) {
		return false
	}
	root, err := state.Unsealed(c.cfg.FSM.State())
	if err != nil {
		return false
	}
	at, _, path, err := c.mounts.Place(root, r.Namespace, r.Ops[0].Path)
	if err != nil {
		return false
	}
	t, found := c.mounts.Resolve(at.View(), engine.Write, path, r.Ops[0].fits)
	return found && t.Route.ReadOnly
}
