package cluster

import (
	"testing"
	"time"
)

func TestTimeOfANewTerm(t *testing.T) {
	t.Parallel()
	const h, now = time.Hour, 500_000 * time.Hour
	for name, test := range map[string]struct {
		own, latest, middle time.Duration // 0: not known
		disagree            bool
		want                time.Duration
	}{
		"nobody knows":                      {middle: now, want: now},
		"nobody knows, and clocks disagree": {middle: now, disagree: true},
		"this node knows":                   {own: now, latest: now, middle: now - h, want: now},
		"another knows":                     {latest: now, middle: now, want: now},
		"another knows a little more":       {own: now, latest: now + time.Second, middle: now - h, want: now + time.Second},
		"this node was suspended":           {own: now - h, latest: now, middle: now, want: now},
		"another lies":                      {own: now, latest: now + 1000*h, middle: now, want: now},
		"another lies to a new node":        {latest: now + 1000*h, middle: now, want: now},
	} {
		c := clock{start: time.Now(), offset: test.own, set: test.own != 0}
		if known := c.begin(test.latest, test.middle, !test.disagree); c.offset != test.want || known != (test.want != 0) {
			t.Errorf("%s: %v, %v, want %v", name, c.offset, known, test.want)
		}
	}
}
