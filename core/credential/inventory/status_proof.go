package inventory

import (
	"bytes"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
)

// RandomRotator is the rotator of a schedule whose values have no issuer.
const RandomRotator = "random"

// OverlapRotator is the rotator of a database schedule with two valid passwords.
const OverlapRotator = "database/overlap"

// ScheduleOf returns the schedule of a secret, which may be stopped, or nil. The rotation feature
// writes it, with the proofs of its workers.
func ScheduleOf(tx *state.Tx, item *Item) (*peerv1.ScheduleRecord, error) {
	r, err := state.Read(tx, state.SchedulesPrefix+item.Key, new(peerv1.ScheduleRecord))
	if err != nil || r.Settings == nil {
		return nil, err
	}
	entry := &item.Entry
	if item.fromIndex {
		if entry, err = item.source.Get(item.source.call(tx, item.Made, item.Name)); entry == nil || err != nil {
			return nil, err
		}
	}
	if !bytes.Equal(r.Identity, entry.Identity) {
		return nil, nil
	}
	return r, nil
}

func (v *Values) addValidity(status *ValueStatus, version uint32, field string) error {
	schedule, err := ScheduleOf(v.tx, v.item)
	if err != nil {
		return err
	}
	isScheduled := schedule != nil && isProvable(schedule, field)
	isProven := isScheduled && hasProof(schedule, version)
	switch {
	case isProven && version > schedule.Partial:
		status.Validity = ProvenRevoked
	case isScheduled && version <= schedule.Statement.GetVersion():
		status.Validity = StatedRevoked
	case isProven:
		status.Validity = PartlyRevoked
	case status.Retired && !requiresProof(schedule, version):
		status.Validity = StatedRevoked
	default:
		status.Validity = MayWork
	}
	status.AwaitsProof = isScheduled && requiresProof(schedule, version) && !status.IsRevoked()
	return nil
}

func hasProof(schedule *peerv1.ScheduleRecord, version uint32) bool {
	return version <= schedule.GetRetired() || version == schedule.GetProof().GetVersion()
}

// isProvable reports whether the workers of a schedule test a field.
func isProvable(schedule *peerv1.ScheduleRecord, field string) bool {
	return field == "" || field == schedule.Settings.Field || field == schedule.Settings.IdField
}

// requiresProof reports whether a statement is not enough for a version. A proof also sets
// retired_version, which says nothing about the fields that the worker did not test.
func requiresProof(schedule *peerv1.ScheduleRecord, version uint32) bool {
	if schedule == nil {
		return false
	}
	hasWorker := !schedule.Stopped && schedule.Settings.Rotator != RandomRotator
	return hasWorker || version <= max(schedule.Retired, schedule.Owed)
}
