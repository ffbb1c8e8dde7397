package sleep

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestRoundedWaitsEndTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for range 100 {
			For(t.Context(), 37*time.Millisecond)
			for _, d := range []time.Duration{grid, time.Second, 1100 * time.Millisecond} {
				if got := Rounded(d); (got-d).Abs() > grid/2 || time.Now().Add(got).UnixNano()%int64(grid) != 0 {
					t.Fatalf("at %v, %v becomes %v", time.Now(), d, got)
				}
			}
			if got := Rounded(grid - 1); got != grid-1 {
				t.Fatalf("a short wait becomes %v", got)
			}
		}
	})
}
