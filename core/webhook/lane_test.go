package webhook

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// sent lets a webhook have its events for a while. It takes those that takes allows, and hears of
// each attempt by its name and time.
func sent(l *lane, events []string, takes func(event string, at time.Duration) bool, lasts time.Duration) (attempts []string, when []time.Duration) {
	began := time.Now()
	for at := time.Duration(0); at < lasts; at += 100 * time.Millisecond {
		now := began.Add(at)
		for {
			due := l.next(slices.Values(events), now)
			if len(due) == 0 {
				break
			}
			event := due[0]
			attempts, when = append(attempts, event), append(when, at)
			if !takes(event, at) {
				l.fail(event, "failed", now)
				continue
			}
			l.succeed(event)
			events = slices.DeleteFunc(slices.Clone(events), func(e string) bool { return e == event })
		}
	}
	return attempts, when
}

func TestEventsKeepTheirOrder(t *testing.T) {
	t.Parallel()
	events := strings.Fields("a b c d")
	attempts, _ := sent(new(lane), events, func(_ string, at time.Duration) bool { return at > 5*time.Second }, time.Hour)
	if got := slices.Compact(attempts); !slices.Equal(got, events) {
		t.Errorf("after a short failure they are sent as %v", got)
	}
}

// One event that a webhook never took would have kept all others for three days.
func TestRefusedEventLetsOthersPass(t *testing.T) {
	t.Parallel()
	attempts, when := sent(new(lane), strings.Fields("a b c"), func(event string, _ time.Duration) bool { return event != "a" }, 24*time.Hour)
	if !slices.Contains(attempts, "b") || when[slices.Index(attempts, "c")] > time.Minute {
		t.Errorf("the attempts are %v at %v", attempts, when)
	}
	if n := len(attempts); n < 24 || n > 80 {
		t.Errorf("an event that is always refused is sent %d times in a day", n)
	}
}

// Events that come while a webhook is down must not have it asked more and more often.
func TestWebhookThatIsDownIsAskedRarely(t *testing.T) {
	t.Parallel()
	var events []string
	for range 1000 {
		events = append(events, strings.Repeat("e", len(events)+1))
	}
	l := new(lane)
	attempts, when := sent(l, events, func(string, time.Duration) bool { return false }, 3*24*time.Hour)
	if n := len(attempts); n < 72 || n > 2000 {
		t.Errorf("%d attempts in three days", n)
	}
	if last := when[len(when)-1]; last < 70*time.Hour {
		t.Errorf("the last attempt is after %v", last)
	}
	first := l.next(slices.Values(events), time.Now().Add(100*time.Hour))[0]
	l.succeed(first)
	if next := l.next(slices.Values(events[1:]), time.Now())[0]; first != "e" || next != "ee" {
		t.Errorf("once it is back, it gets %d and %d", len(first), len(next))
	}
}

func TestRetryAfterPausesAllEvents(t *testing.T) {
	t.Parallel()
	now := time.Now()
	l := &lane{healthy: true, paused: now.Add(time.Minute)}
	events := slices.Values([]string{"a", "b"})
	if early, late := l.next(events, now.Add(59*time.Second)), l.next(events, now.Add(time.Minute)); len(early) != 0 || len(late) != 2 {
		t.Errorf("%v are due during the pause and %v after it", early, late)
	}
}
