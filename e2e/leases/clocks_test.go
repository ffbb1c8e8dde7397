//go:build accept && linux

package leases

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// TestClocks has clocks jump by an hour, and one go back and forth all the time, on the leader and
// on a follower. The test's own clock stays true.
func TestClocks(t *testing.T) {
	testsize.Alone(t)
	l := newLibrary(t)
	type loan struct {
		thing string
		end   time.Time
	}
	var worstEarly, worstLate time.Duration
	for _, of := range []string{"leader", "follower"} {
		for _, jump := range []time.Duration{time.Hour, -time.Hour, 0} {
			if testsize.Short() && (of == "follower") != (jump == 0) { // each kind of jump once
				continue
			}
			node := l.Leader()
			if of == "follower" {
				node = l.Others(node)[0]
			}
			var loans []loan
			for _, seconds := range []int{4, 8, 12} {
				for range 5 {
					var got struct{ Thing string }
					asked := time.Now()
					l.api.Must(l.TB, "read", fmt.Sprintf("loan/for/%d", seconds), nil, &got)
					loans = append(loans, loan{got.Thing, asked.Add(time.Duration(seconds) * time.Second)})
				}
			}
			still := strobe(node, jump)
			testwait.Eventually(t, func() error {
				for _, x := range loans {
					if _, back := l.when(x.thing); !back {
						return fmt.Errorf("%s is not back", x.thing)
					}
				}
				return nil
			})
			still()
			for _, x := range loans {
				at, _ := l.when(x.thing)
				worstEarly, worstLate = max(worstEarly, x.end.Sub(at)), max(worstLate, at.Sub(x.end))
			}
		}
	}
	if worstEarly > 0 {
		t.Errorf("a lease has ended %v early", worstEarly)
	}
	if worstLate > testsize.Deadline(t, 5*time.Second) {
		t.Errorf("a lease has ended %v late", worstLate)
	}
	harness.Figure(t, "15 leases for each way in which a clock jumps by an hour, on the leader and on a follower", "5 s",
		"the latest lease is revoked %.1f s after its expiry", worstLate.Seconds())
}

// strobe moves the clock of a node, with no jump back and forth by an hour, until the returned
// function is called.
func strobe(n *harness.Node, jump time.Duration) (still func()) {
	if jump != 0 {
		n.SetClock(jump)
		return func() { n.SetClock(0) }
	}
	var group sync.WaitGroup
	end := make(chan struct{})
	group.Go(func() {
		for i := 0; ; i++ {
			select {
			case <-end:
				n.SetClock(0)
				return
			case <-time.After(150 * time.Millisecond):
				n.SetClock([]time.Duration{time.Hour, -time.Hour, 0}[i%3])
			}
		}
	})
	return func() { close(end); group.Wait() }
}
