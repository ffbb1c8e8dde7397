package engine

import "time"

// A static role stores the Unix times of its last and next rotation, and has a plan for the next.
// Its engine loads the record through CorrectTimes, changes the next time with Reschedule, and
// starts Engine.Due with ConfirmDue. enginetest.CheckSchedule tests the result.

// RetryRejected is how long after a target has rejected a scheduled rotation the next one begins.
const RetryRejected = 10 * time.Minute

// CorrectTimes converts Unix times that were loaded from a record to the present cluster time,
// which an operator may have set back since. Zero stays zero. It must follow every load, because a
// record that is stored again counts as written in the present time.
func CorrectTimes(tx Tx, record string, times ...*int64) {
	older := tx.Older(record)
	for _, t := range times {
		if *t != 0 {
			*t -= older
		}
	}
}

// Reschedule moves the plan for what from the Unix time in next to another time, and updates next.
// The zero time means no plan. The caller stores the record. A plan from before the time was set
// back is stored under its uncorrected time, so it remains until ConfirmDue discards it.
func Reschedule(tx Tx, what string, next *int64, at time.Time) {
	if *next != 0 {
		Unplan(tx, time.Unix(*next, 0), what)
	}
	if *next = 0; !at.IsZero() {
		*next = at.Unix()
		Plan(tx, at, what)
	}
}

// ConfirmDue reports whether the next rotation of a role is due in a call of Engine.Due, and
// otherwise plans it again. A restore or a correction of the time can leave an obsolete plan, even
// for a role that no longer exists.
func ConfirmDue(call *Call, next int64) bool {
	if next > call.Now.Unix() {
		Plan(call.Tx, time.Unix(next, 0), call.Path)
		return false
	}
	return true
}
