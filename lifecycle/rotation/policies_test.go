package rotation

import (
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/engine"
)

// storedItem is a secret of an engine that only stores values.
func storedItem(e engine.Entry) *inventory.Item {
	return &inventory.Item{Entry: e, Mount: &mount.Mount{Engine: &engine.Engine{Credentials: &engine.Credentials{Values: new(engine.Values)}}}}
}

// A password keeps the expiry that a person has given it when it is rotated. So from the first
// renewal on it was due again at once, for ever.
func TestRenewalsComeToAnEnd(t *testing.T) {
	t.Parallel()
	r := &rule{RotationPolicy: &conclavev1.RotationPolicy{RenewBeforeSeconds: uint64(30 * day / time.Second)}}
	written := time.Unix(1_700_000_000, 0)
	expires := written.Add(365 * day)
	made := func(at time.Time) *engine.Entry { return &engine.Entry{Made: at, Starts: at, Expires: expires} }
	if due := r.due(made(written)); !due.Equal(expires.Add(-30 * day)) {
		t.Errorf("it is due at %v and expires at %v", due, expires)
	}
	n := 0
	for due := r.due(made(written)); !due.IsZero() && n < 100; due = r.due(made(written)) {
		written = due.Add(time.Minute)
		n++
	}
	if n == 100 {
		t.Error("there is always another renewal")
	}
}

// The job does not look at a secret until the time that quietUntil names.
func TestNothingChangesWhileASecretIsQuiet(t *testing.T) {
	t.Parallel()
	written := time.Unix(1_700_000_000, 0)
	for _, r := range []*rule{
		nil,
		newRule(&conclavev1.RotationPolicy{MaxAgeSeconds: 40 * 86400}),
		newRule(&conclavev1.RotationPolicy{RenewBeforeSeconds: 20 * 86400, Rotator: byGenerate}),
		newRule(&conclavev1.RotationPolicy{MaxAgeSeconds: 40 * 86400, Rotator: byGenerate, Schedule: "0 3 * * SAT"}),
	} {
		for _, record := range []*peerv1.RotationRecord{
			{},
			{Paused: true, Pause: &conclavev1.RotationPause{Until: inventory.Stamp(written.Add(50 * day))}},
			{Next: written.Add(43 * day).Unix()},
			{Exception: &conclavev1.RotationException{ApprovedBy: "second", Expires: inventory.Stamp(written.Add(45 * day))}},
		} {
			x := &secret{rule: r, r: record, Item: storedItem(engine.Entry{Made: written, Expires: written.Add(55 * day)})}
			said, until := "", int64(0)
			for x.now = written; x.now.Before(written.Add(60 * day)); x.now = x.now.Add(30 * time.Minute) {
				says := fmt.Sprint(x.notes(), x.warnings(), x.begins())
				if x.now.Unix() < until && says != said {
					t.Fatalf("after %v: %s, and before %s", x.now.Sub(written), says, said)
				}
				if said, until = says, x.quietUntil(); x.begins() {
					until = 0
				}
			}
		}
	}
}

// A stored policy that did not parse stopped all rotations of its namespace, and no report said so.
func TestABrokenPolicyIsReported(t *testing.T) {
	t.Parallel()
	r := newRule(&conclavev1.RotationPolicy{Name: "old", MaxAgeSeconds: 1, Rotator: byGenerate, Schedule: "CRON_TZ=No/Where 0 3 * * *"})
	x := &secret{rule: r, r: new(peerv1.RotationRecord), Item: storedItem(engine.Entry{Made: time.Unix(1, 0)}), now: time.Unix(100, 0)}
	if x.begins() || !strings.Contains(x.failure(), "the policy old") {
		t.Errorf("it begins: %v; its failure is %q", x.begins(), x.failure())
	}
}

// The calendar showed the day on which a secret is due, up to a month after its rotation.
func TestPlannedIsWhenARotationBegins(t *testing.T) {
	t.Parallel()
	written := time.Unix(1_700_000_000, 0).Truncate(time.Hour)
	for _, schedule := range []string{"", "0 3 * * SAT", "0 3 1 * *", "0 * * * MON", "0 3 1 3 *"} {
		r := newRule(&conclavev1.RotationPolicy{MaxAgeSeconds: 40 * 86400, Rotator: byGenerate, Schedule: schedule})
		due := r.due(&engine.Entry{Made: written})
		for _, now := range []time.Time{written, due.Add(-day), due.Add(day)} {
			want := now
			for !r.begins(written, due, want) {
				want = want.Add(time.Hour)
			}
			if got := r.planned(written, due, now); !got.Equal(want) {
				t.Errorf("%q, %v after the write: planned for %v, begins at %v", schedule, now.Sub(written), got, want)
			}
		}
	}
}
