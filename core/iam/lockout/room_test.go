package lockout

import (
	"fmt"
	"testing"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
)

// Who floods the counts with names that do not exist pushes out names that are not locked out
// first, and then the oldest.
func TestLockoutHasRoomForSoMany(t *testing.T) {
	l := &Failures{record: new(peerv1.LockoutRecord)}
	fail := func(name string, times int) {
		for range times {
			l.name, l.now = name, l.now+1
			l.Count()
		}
	}
	fail("victim", usualThreshold)
	for i := range 10 * names {
		fail(fmt.Sprint("flood", i), 1)
	}
	l.name = "victim"
	if len(l.record.Names) != names || l.find() < 0 || !l.locked(l.record.Names[l.find()]) {
		t.Errorf("%d names are counted; the victim is at %d", len(l.record.Names), l.find())
	}
	for i := range names {
		fail(fmt.Sprint("locked", i), usualThreshold)
	}
	if l.name = "victim"; len(l.record.Names) != names || l.find() >= 0 {
		t.Errorf("%d names are counted; the oldest is at %d", len(l.record.Names), l.find())
	}
}
