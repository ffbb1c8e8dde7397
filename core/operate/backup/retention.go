package backup

import (
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
)

// never is the expiry of a snapshot that the schedule does not delete.
const never = math.MaxInt64

// fate is what the schedule does with a snapshot.
// docs/internals/design/recovery.md#snapshot-retention explains the rules.
type fate struct {
	// expires is when it is deleted if the schedule continues unchanged, in Unix seconds.
	expires int64
	// surplus reports that it is to be deleted now.
	surplus bool
	// retained reports that only a previous schedule keeps it that long.
	retained bool
}

// fates returns the fate of each snapshot of the record.
func fates(r *record, now time.Time) []fate {
	all := make([]fate, len(r.Archives))
	keep, every := int64(r.Schedule.GetKeep()), int64(r.Schedule.GetIntervalSeconds())
	fallback := r.fallback()
	var scheduled, extra, lastScheduled int64 // of the complete snapshots that are newer
	created := int64(never)
	for i, a := range slices.Backward(r.Archives) {
		created = min(created, a.Created) // after the time was set back, older snapshots are dated later
		if scheduled == 0 {
			lastScheduled = created
		}
		f := fate{expires: max(created+keep*every, lastScheduled+max(keep-scheduled, 0)*every)}
		f.surplus = a.Size == 0 || scheduled >= keep && now.Unix() >= created+keep*every
		if a.Size != 0 && a.Extra && extra >= keep {
			f = fate{expires: min(f.expires, now.Unix()), surplus: true}
		}
		f.retained = a.RetainedUntil > max(f.expires, now.Unix())
		if until := max(a.RetainedUntil, a.LockedUntil); until > now.Unix() {
			f.expires, f.surplus = max(f.expires, until), false
		}
		switch {
		case r.Schedule == nil, a == fallback, r.inOtherBucket(a):
			f = fate{expires: never}
		case a.Hidden && f.surplus:
			f.expires = never
		}
		all[i] = f
		switch {
		case a.Size == 0:
		case a.Extra:
			extra++
		default:
			scheduled++
		}
	}
	return all
}

// fallback returns the last snapshot that confirmed key shares open, while the shares of a rekey
// may have been lost.
func (r *record) fallback() *peerv1.BackupRecord_Archive {
	if !r.shares.Unconfirmed() {
		return nil
	}
	return r.last(func(a *peerv1.BackupRecord_Archive) bool { return a.ShareGeneration <= r.shares.Confirmed })
}

// surplus returns the snapshots that have expired, and those that were never finished.
func surplus(r *record, now time.Time) (found []*peerv1.BackupRecord_Archive) {
	for i, f := range fates(r, now) {
		if f.surplus {
			found = append(found, r.Archives[i])
		}
	}
	return found
}

// retain makes the snapshots keep their expiry when the schedule is replaced or deleted.
func retain(r *record, now time.Time) {
	for i, f := range fates(r, now) {
		if a := r.Archives[i]; !f.surplus && f.expires != never {
			a.RetainedUntil = f.expires
		}
	}
}

// replaceSchedule sets a new schedule. Snapshots in a bucket that it leaves keep their expiry too,
// because a later schedule can return there with a shorter retention.
func (r *record) replaceSchedule(next *conclavev1.BackupSchedule, now time.Time) {
	leavesBucket := r.Schedule.GetBucket() != "" && locationOf(next) != locationOf(r.Schedule)
	if leavesBucket || next.Keep < r.Schedule.GetKeep() || next.IntervalSeconds < r.Schedule.GetIntervalSeconds() {
		retain(r, now)
	}
	r.Schedule, r.Since = next, now.Unix()
	r.Generation++
}

// release undoes retain for the snapshots that the schedule can delete. The operator was not asked
// about the others.
func (r *record) release() {
	for _, a := range r.Archives {
		if !r.inOtherBucket(a) {
			a.RetainedUntil = 0
		}
	}
}

func (r *record) inOtherBucket(a *peerv1.BackupRecord_Archive) bool {
	return inBucket(a.Location) && a.Location != locationOf(r.Schedule)
}

// maxUnfinished bounds the unfinished snapshots on the list, while a store accepts and deletes
// nothing.
const maxUnfinished = 20

// maxRecordSize keeps the record within a transaction, while a store deletes nothing.
const maxRecordSize = 3 << 20

// makeRoom shortens the list before another snapshot is added. It returns the names of complete
// snapshots that it has removed, which the schedule will never delete.
func makeRoom(r *record) (forgotten []string) {
	n := 0
	for _, a := range r.Archives {
		if a.Size == 0 {
			n++
		}
	}
	excess := proto.Size(r.BackupRecord) - maxRecordSize
	r.Archives = slices.DeleteFunc(r.Archives, func(a *peerv1.BackupRecord_Archive) bool {
		switch {
		case a.Size == 0 && n >= maxUnfinished:
			n--
		case a.Size != 0 && excess > 0:
			forgotten = append(forgotten, a.Name)
		default:
			return false
		}
		excess -= proto.Size(a)
		return true
	})
	return forgotten
}
