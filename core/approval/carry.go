package approval

import (
	"cmp"
	"maps"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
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

// Covers reports whether the requirements of one secret ask for at least what those of another do.
func Covers(tx *state.Tx, strict, other mount.Subject) (bool, error) {
	has, err := combined(tx, strict)
	needs, failure := combined(tx, other)
	lacksFactor := slices.ContainsFunc(factorsOf(needs), func(needed *conclavev1.ApprovalFactor) bool {
		return !slices.ContainsFunc(factorsOf(has), func(f *conclavev1.ApprovalFactor) bool { return sameApprovers(f, needed) })
	})
	return !lacksFactor && (has.Protect || !needs.Protect), cmp.Or(err, failure)
}

// combined returns all requirements of a secret as one.
func combined(tx *state.Tx, s mount.Subject) (*peerv1.ApprovalRequirementRecord, error) {
	all := new(peerv1.ApprovalRequirementRecord)
	for _, record := range required.Covering(tx.View, s.Mount.Prefix, s.Name) {
		r, err := state.Read(tx, record, new(peerv1.ApprovalRequirementRecord))
		if err != nil {
			return all, err
		}
		tighten(all, r, "")
	}
	return all, nil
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
