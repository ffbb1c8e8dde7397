package backup

import (
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
)

// record is the stored record together with the generations of key shares in the same state.
type record struct {
	*peerv1.BackupRecord
	shares state.Shares
}

func load(tx *state.Tx) (*record, error) {
	r, err := read(tx)
	if err != nil {
		return nil, err
	}
	shares, err := state.SharesOf(tx.View)
	return &record{r, shares}, err
}

// locationOf is where the snapshots of a schedule are: a directory, or the URL of a bucket with the
// prefix.
func locationOf(c *conclavev1.BackupSchedule) string {
	if c.GetBucket() == "" {
		return c.GetDirectory()
	}
	return strings.TrimSuffix(c.Endpoint, "/") + "/" + c.Bucket + "/" + c.Prefix
}

func inBucket(location string) bool { return strings.Contains(location, "://") }

// last returns the newest complete snapshot that matches, or nil.
func (r *record) last(matches func(*peerv1.BackupRecord_Archive) bool) *peerv1.BackupRecord_Archive {
	for _, a := range slices.Backward(r.Archives) {
		if a.Size != 0 && matches(a) {
			return a
		}
	}
	return nil
}

// named returns a snapshot, or nil.
func (r *record) named(name string) *peerv1.BackupRecord_Archive {
	if i := slices.IndexFunc(r.Archives, func(a *peerv1.BackupRecord_Archive) bool { return a.Name == name }); i >= 0 {
		return r.Archives[i]
	}
	return nil
}

// newest returns the newest complete snapshot at the location of the schedule.
func newest(r *record) *peerv1.BackupRecord_Archive {
	return r.last(func(a *peerv1.BackupRecord_Archive) bool { return a.Location == locationOf(r.Schedule) })
}

// lastGood is when the newest complete snapshot was saved or, before there is one, when the
// schedule was set.
func lastGood(r *record) time.Time {
	if a := newest(r); a != nil {
		return time.Unix(a.Created, 0)
	}
	return time.Unix(r.Since, 0)
}

// nextScheduled is when the current interval ends. That is now if the time of the cluster was set
// back since it began: its end could be years away.
func nextScheduled(r *record, now time.Time) time.Time {
	a := r.last(func(a *peerv1.BackupRecord_Archive) bool { return !a.Extra && a.Location == locationOf(r.Schedule) })
	if a == nil || a.Created > now.Unix() {
		return now
	}
	return time.Unix(a.Created, 0).Add(interval(r.Schedule))
}

// due is when the next snapshot is to be saved. A new schedule saves one immediately, which has its
// settings. So does a rekey, because the earlier snapshots need the replaced shares.
func due(r *record, now time.Time) time.Time {
	// An earlier version recorded no generation. Before the first rekey there is only one.
	if a := newest(r); a == nil || a.Generation != r.Generation || max(a.ShareGeneration, 1) != r.shares.Generation {
		return now
	}
	return nextScheduled(r, now)
}

func isDue(r *record, now time.Time) bool { return !now.Before(due(r, now)) }

// describe returns the snapshots as clients see them, by name.
func describe(r *record, now time.Time) map[string]*conclavev1.BackupArchive {
	all := map[string]*conclavev1.BackupArchive{}
	for i, f := range fates(r, now) {
		a := r.Archives[i]
		out := &conclavev1.BackupArchive{
			Name: a.Name, Created: &timestamppb.Timestamp{Seconds: a.Created}, Size: a.Size, Node: a.Node, Location: a.Location,
			ShareGeneration: a.ShareGeneration, Extra: a.Extra,
		}
		if f.expires != never {
			out.Expires = &timestamppb.Timestamp{Seconds: f.expires}
		}
		all[a.Name] = out
	}
	return all
}
