package database

import (
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

func TestSchedules(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ schedule, after, want string }{
		{"0 3 * * SAT", "2026-12-24T00:00:00Z", "2026-12-26T03:00:00Z"},
		{"CRON_TZ=Europe/Berlin 0 3 * * *", "2026-12-24T00:00:00Z", "2026-12-24T02:00:00Z"},
		{"CRON_TZ=Europe/Berlin 0 3 * * *", "2026-07-24T02:00:00Z", "2026-07-25T01:00:00Z"},
		// There is no 02:30 on this day: a rotation is not left out for it.
		{"CRON_TZ=Europe/Berlin 30 2 * * *", "2026-03-28T12:00:00Z", "2026-03-29T01:30:00Z"},
	} {
		p, err := planOf(&conclavev1.DatabaseStaticRole{RotationSchedule: tt.schedule, RotationWindow: 3600})
		if err != nil {
			t.Fatal(err)
		}
		after, _ := time.Parse(time.RFC3339, tt.after)
		next := p.next(after)
		if got := next.UTC().Format(time.RFC3339); got != tt.want {
			t.Errorf("%s after %s is %s, want %s", tt.schedule, tt.after, got, tt.want)
		}
		if p.missed(next, next.Add(59*time.Minute)) || !p.missed(next, next.Add(61*time.Minute)) {
			t.Errorf("%s: the window is not that of the role", tt.schedule)
		}
	}
}
