package cluster_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// A write waited until the last message to the followers was answered, though that only told of a
// commit; and with several writers, until one of two entries under way was committed.
func TestWriteTakesOneRoundTrip(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	atDistances(t, func(t *testing.T, c *clustertest.Cluster, trip time.Duration) {
		leader := c.Leader()
		for writers, allowed := range map[int]time.Duration{1: trip, 8: trip + trip/4} {
			var group sync.WaitGroup
			for w := range writers {
				group.Go(func() {
					for i := range 10 {
						<-time.After(time.Duration(w+1)*trip/8 + time.Duration(i)*17*time.Millisecond)
						began := time.Now()
						if _, err := leader.Propose(t.Context(), put(fmt.Sprint(w), "1")); err != nil || time.Since(began) > allowed {
							t.Errorf("a write of one of %d writers took %v: %v", writers, time.Since(began), err)
						}
					}
				})
			}
			group.Wait()
		}
	})
}
