package approval

import (
	"cmp"
	"maps"
	"slices"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/approval/required"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Carry gives the new path of a secret all requirements that cover its old one, and reports whether
// it added any. Path is the new path with its mount.
func Carry(tx *state.Tx, from, to mount.Subject, path string) (added bool, err error) {
	present := required.Covering(tx.View, to.Mount.Prefix, to.Name)
	missing := slices.DeleteFunc(required.Covering(tx.View, from.Mount.Prefix, from.Name), func(record string) bool { return slices.Contains(present, record) })
	if len(missing) == 0 {
		return false, nil
	}
	if tx.View.Count(to.Mount.Prefix+to.Name+"/") > 0 {
		return false, fault.New(fault.Precondition, "%s is also a directory, whose secrets would inherit the approval requirement; choose another path", path)
	}
	record := required.Record(to.Mount.Prefix, to.Name)
	own, err := state.Read(tx, record, new(peerv1.ApprovalRequirementRecord))
	if err = cmp.Or(err, checkRoom(tx.View)); err != nil {
		return false, err
	}
	for _, source := range missing {
		r, err := state.Read(tx, source, new(peerv1.ApprovalRequirementRecord))
		if err != nil {
			return false, err
		}
		tighten(own, r, path)
	}
	tx.Put(required.Fence, new(engine.Record))
	return true, state.Write(tx, record, own, 0)
}

// tighten makes a requirement at least as strict as another.
func tighten(own, other *peerv1.ApprovalRequirementRecord, path string) {
	if own.Factor == nil {
		own.TtlSeconds, own.Rotators = other.TtlSeconds, other.Rotators
	}
	own.TtlSeconds, own.Protect = min(own.TtlSeconds, other.TtlSeconds), own.Protect || other.Protect
	maps.DeleteFunc(own.Rotators, func(name, binding string) bool { return other.Rotators[name] != binding })
	for _, f := range factorsOf(other) {
		switch f.Name = path; {
		case own.Factor == nil:
			own.Factor = f
		case !hasFactor(factorsOf(own), f):
			own.Carried = append(own.Carried, f)
		}
	}
}
