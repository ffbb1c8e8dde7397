package readers

import (
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/operate/lostwrites"
	"github.com/conclave-secrets/conclave/core/state"
)

// LostSince returns the latest restore or failover that has lost writes, or nil if it was before a
// time. Only the records of readers have its time by the cluster's clock, and they keep it for 90
// days.
func LostSince(root *state.View, now, since time.Time) (*conclavev1.LostWrites, error) {
	noticed, err := LastLoss(root, now)
	if l := lostwrites.Latest(root); l != nil && max(noticed, l.Until.GetSeconds()) >= since.Unix() {
		return l, err
	}
	return nil, err
}
