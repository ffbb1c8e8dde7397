// Package span writes durations and dates for people: 32d, 1h30m, 2026-12-23 14:05:09 UTC.
package span

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Date writes a time to the second.
func Date(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }

// String writes the two largest units of a duration. Less than a second is left to Go's own form.
func String(d time.Duration) string {
	units := []struct {
		name string
		size time.Duration
	}{{"d", 24 * time.Hour}, {"h", time.Hour}, {"m", time.Minute}, {"s", time.Second}}
	for i, unit := range units {
		if d < unit.size {
			continue
		}
		text := fmt.Sprintf("%d%s", d/unit.size, unit.name)
		if i+1 < len(units) {
			if rest := d % unit.size / units[i+1].size; rest > 0 {
				text += fmt.Sprintf("%d%s", rest, units[i+1].name)
			}
		}
		return text
	}
	return d.String()
}

// Parse reads a duration that is not negative, in Go's form after an optional number of days.
func Parse(text string) (d time.Duration, ok bool) {
	d, err := time.ParseDuration(text)
	if days, rest, found := strings.Cut(text, "d"); found {
		n, wrong := strconv.ParseUint(days, 10, 16) // 179 years
		if d, err = time.ParseDuration("0s" + rest); wrong != nil {
			err = wrong
		}
		d += time.Duration(n) * 24 * time.Hour
	}
	return d, err == nil && d >= 0
}
