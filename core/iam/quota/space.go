package quota

import (
	"slices"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

var errDisksFull = fault.New(fault.Exhausted, "the disks of too many nodes are full: the cluster accepts only deletions until an operator frees space; see 'conclave operator status'")

// CheckSpace rejects changes that need more space than the disks have. The nodes' reserve is for
// the audit records of reads, and for logins, deletions and withdrawals of access. A nil full means
// that there is always room.
func CheckSpace(full func() bool, call *engine.Call, access impact.Access) error {
	route := call.Route
	if !route.Verb.Changes() && call.Lease == nil || route.Verb == engine.Delete || route.Frees || route.Anonymous {
		return nil
	}
	if access == impact.Withdraws || slices.ContainsFunc(call.Facts, func(f engine.Fact) bool { return f.Name == engine.FactRestriction }) {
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
