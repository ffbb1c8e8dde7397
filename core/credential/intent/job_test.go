package intent

import (
	"strings"
	"testing"
	"time"
)

func TestWaitingRaisesTheAlarmOnlyWhenItLasts(t *testing.T) {
	t.Parallel()
	e := &entry{unconfirmed: true, since: time.Now()}
	var b backlog
	if b.add(e, false, e.since.Add(2*alarmAfter)); b.failing != 0 || b.alarm() != "" {
		t.Errorf("a short wait counts as %+v", b)
	}
	if b.add(e, false, e.since.Add(maxUnconfirmed)); b.failing != 0 || !strings.Contains(b.alarm(), "not confirmed") {
		t.Errorf("a long wait counts as %+v", b)
	}
}
