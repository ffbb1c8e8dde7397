package stall

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestMedianNeedsThreeRecentSyncs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Syncs
		for i, x := range []struct{ took, median time.Duration }{{9, 0}, {8, 0}, {7, 7}, {1, 7}, {1, 7}, {1, 1}} {
			s.Add(x.took)
			if got := s.Median(); got != x.median {
				t.Errorf("after sync %d, the median is %v instead of %v", i, got, x.median)
			}
		}
		<-time.After(syncMemory)
		if got := s.Median(); got != 0 {
			t.Errorf("an idle log has the median %v", got)
		}
	})
}
