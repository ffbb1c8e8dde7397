package quota

import (
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

var errDisksFull = fault.New(fault.Exhausted, "the disks of too many nodes are full: the cluster accepts only deletions until an operator frees space; see 'conclave operator status'")

// CheckSpace refuses changes that need more space than the disks have. What the nodes have set
// aside is for reads, which are on record, for logins, without which nobody could read, and for
// deletions. A nil full means that there is always room.
func CheckSpace(full func() bool, route *engine.Route, call *engine.Call) error {
	if !route.Verb.Changes() && call.Lease == nil || route.Verb == engine.Delete || route.Frees || route.Anonymous {
		return nil
	}
	return CheckRoom(full)
}

// CheckRoom is CheckSpace for a change that nothing is set aside for.
func CheckRoom(full func() bool) error {
	if full == nil || !full() {
		return nil
	}
	return errDisksFull
}
