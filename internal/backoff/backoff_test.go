package backoff

import (
	"math"
	"testing"
	"time"
)

func TestPausesDoubleUpToTheLimit(t *testing.T) {
	t.Parallel()
	p := Pauses{First: time.Second, Max: 5 * time.Second}
	for failures, seconds := range map[int]time.Duration{0: 1, 1: 1, 2: 2, 3: 4, 4: 5, 64: 5, math.MaxInt: 5} {
		want := seconds * time.Second
		if got := p.After(failures); got != want {
			t.Errorf("After(%d) = %v, want %v", failures, got, want)
		}
		if got := p.Jittered(failures); got < want || got >= want+want/5 {
			t.Errorf("Jittered(%d) = %v, want up to a fifth above %v", failures, got, want)
		}
	}
}

func TestStateDelaysTheNextAttempt(t *testing.T) {
	t.Parallel()
	var s State
	p, now := Pauses{First: time.Second, Max: time.Minute}, time.Now()
	if !s.Ready(now) {
		t.Error("the zero value delays an attempt")
	}
	s.Fail(p, now)
	s.Fail(p, now)
	if s.Ready(now.Add(2*time.Second-1)) || !s.Ready(now.Add(2400*time.Millisecond)) {
		t.Errorf("the pause after two failures is %v", s.Until.Sub(now))
	}
}
