package backup

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
)

func TestRetention(t *testing.T) {
	t.Parallel()
	type entry = peerv1.BackupRecord_Archive
	// The schedule keeps 2 snapshots of every 10 seconds. In want, each snapshot has its expiry,
	// and "!" if it is deleted now.
	for _, c := range []struct {
		name    string
		entries []*entry
		shares  state.Shares
		now     int64
		want    string
	}{
		{name: "steady", entries: []*entry{{Created: 0}, {Created: 10}, {Created: 20}}, now: 20, want: "20! 30 40"},
		{name: "a burst by an earlier version", entries: []*entry{{Created: 0}, {Created: 1}, {Created: 2}, {Created: 3}}, now: 3, want: "20 21 22 23"},
		{name: "an outage", entries: []*entry{{Created: 0}, {Created: 10}, {Created: 500}}, now: 500, want: "500! 510 520"},
		{name: "no new snapshots", entries: []*entry{{Created: 0}, {Created: 10}}, now: 500, want: "20 30"},
		{
			name:    "extra snapshots displace only each other",
			entries: []*entry{{Created: 0}, {Created: 1, Extra: true}, {Created: 2, Extra: true}, {Created: 3, Extra: true}}, now: 3, want: "20 3! 22 23",
		},
		{name: "an old extra snapshot", entries: []*entry{{Created: 1, Extra: true}, {Created: 10}, {Created: 20}}, now: 21, want: "21! 30 40"},
		{name: "the time was set back", entries: []*entry{{Created: 900}, {Created: 0}, {Created: 10}, {Created: 20}}, now: 20, want: "20! 20! 30 40"},
		{
			name:    "retained and locked",
			entries: []*entry{{RetainedUntil: 50}, {LockedUntil: 60}, {RetainedUntil: 20}, {Created: 10}, {Created: 20}}, now: 20, want: "50 60 20! 30 40",
		},
		{
			name: "two unconfirmed rekeys", shares: state.Shares{Generation: 3, Confirmed: 1}, now: 40, want: "40! never 40! 50 60",
			entries: []*entry{{ShareGeneration: 1}, {Created: 10, ShareGeneration: 1}, {Created: 20, ShareGeneration: 2}, {Created: 30, ShareGeneration: 3}, {Created: 40, ShareGeneration: 3}},
		},
		{
			name: "a confirmed rekey", shares: state.Shares{Generation: 2, Confirmed: 2}, now: 20, want: "20! 30 40",
			entries: []*entry{{ShareGeneration: 1}, {Created: 10, ShareGeneration: 2}, {Created: 20, ShareGeneration: 2}},
		},
	} {
		for _, a := range c.entries {
			a.Size = 1
		}
		r := &record{&peerv1.BackupRecord{Schedule: &conclavev1.BackupSchedule{IntervalSeconds: 10, Keep: 2}, Archives: c.entries}, c.shares}
		var got []string
		for _, f := range fates(r, time.Unix(c.now, 0)) {
			text := fmt.Sprint(f.expires)
			if f.expires == never {
				text = "never"
			}
			if f.surplus {
				text += "!"
			}
			got = append(got, text)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %v, want %s", c.name, got, c.want)
		}
	}
}

// A record that outgrew a transaction would stop all snapshots.
func TestListStaysWithinATransaction(t *testing.T) {
	t.Parallel()
	r := &record{BackupRecord: new(peerv1.BackupRecord)}
	for i := range 5000 {
		r.Archives = append(r.Archives, &peerv1.BackupRecord_Archive{Name: fmt.Sprint(i), Size: 1, Location: strings.Repeat("a", 1000)})
	}
	forgotten := makeRoom(r)
	if size := proto.Size(r.BackupRecord); size > maxRecordSize || len(forgotten)+len(r.Archives) != 5000 || forgotten[0] != "0" || r.named("4999") == nil {
		t.Errorf("the record has %d bytes and %d snapshots, and %d are forgotten", size, len(r.Archives), len(forgotten))
	}
}

func TestReturnToABucketKeepsSnapshots(t *testing.T) {
	t.Parallel()
	schedule := func(bucket string, keep uint32) *conclavev1.BackupSchedule {
		return &conclavev1.BackupSchedule{IntervalSeconds: 10, Keep: keep, Endpoint: "https://store.example", Bucket: bucket}
	}
	r, now := &record{BackupRecord: &peerv1.BackupRecord{Schedule: schedule("backup", 10)}}, time.Unix(35, 0)
	for i := range int64(4) {
		r.Archives = append(r.Archives, &peerv1.BackupRecord_Archive{Created: 10 * i, Size: 1, Location: locationOf(r.Schedule)})
	}
	r.replaceSchedule(schedule("bakcup", 10), now)
	r.release()
	r.replaceSchedule(schedule("backup", 1), now)
	for i, f := range fates(r, now) {
		if f.surplus || !f.retained {
			t.Errorf("snapshot %d: %+v", i, f)
		}
	}
	if r.release(); len(surplus(r, now)) != 3 {
		t.Errorf("after pruning, %d snapshots are deleted, want 3", len(surplus(r, now)))
	}
}
