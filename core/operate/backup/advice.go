package backup

import (
	"fmt"
	"time"

	"github.com/conclave-secrets/conclave/core/state"
)

// Advice names the weaknesses of the cluster's backups.
func Advice(root *state.View, now time.Time) []string {
	switch r, err := load(root.Begin(false)); {
	case err != nil:
	case r.Schedule != nil:
		advice := scheduleAdvice(r, now)
		for i := range advice {
			advice[i] += "; see 'conclave operator snapshot schedule set --help'"
		}
		return advice
	case r.Paused == nil:
		return []string{"no snapshots are scheduled; run 'conclave operator snapshot schedule set'"}
	}
	return nil
}

// Directory returns the directory of the schedule. It is empty for a bucket or an unreadable
// schedule.
func Directory(root *state.View) string {
	r, _ := read(root.Begin(false))
	return r.GetSchedule().GetDirectory()
}

// scheduleAdvice names the weaknesses of a schedule.
func scheduleAdvice(r *record, now time.Time) (advice []string) {
	if a := newest(r); a != nil && !inBucket(a.Location) && !a.Remote {
		advice = append(advice, fmt.Sprintf("snapshots stay in %s on the leader's machine and are lost with it; copy them elsewhere, or use a bucket or a network file system", a.Location))
	}
	hidden := 0
	for _, a := range surplus(r, now) {
		if a.Hidden {
			hidden++
		}
	}
	if hidden > 0 {
		advice = append(advice, fmt.Sprintf("the bucket keeps expired snapshots behind delete markers (%d); grant the key s3:DeleteObjectVersion and s3:GetObjectRetention, and check for a legal hold", hidden))
	}
	return advice
}
