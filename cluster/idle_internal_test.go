package cluster

import (
	"testing"
	"testing/synctest"
	"time"
)

// A request that was held back went out after its sender had stepped down, and the member then
// believed in a leader for longer.
func TestHeldRequestEndsWithTheLeadership(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var r repeats
		says := mark{index: 5, term: 2}
		r.newest.set(says.index)
		r.toldTo("b").set(says)
		if !r.hold(says, r.toldTo("b")) {
			t.Error("the request of a leader is dropped")
		}
		time.AfterFunc(maxHold/2, func() { r.newest.set(0) })
		if r.hold(says, r.toldTo("b")) {
			t.Error("the request of a former leader is sent")
		}
	})
}
