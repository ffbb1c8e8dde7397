// Package span reads durations, and writes durations and dates for people: 32d, 1h30m, 2026-12-23
// 14:05:09 UTC.
package span

import (
	"cmp"
	"fmt"
	"math"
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

// Parse reads a duration that is not negative, in Go's form after an optional number of days, such
// as 500ms, 1h30m, 1d12h or 1.5d.
func Parse(text string) (d time.Duration, ok bool) {
	millis, rest, ok := split(text)
	if !ok || millis > int64((math.MaxInt64-rest)/time.Millisecond) {
		return 0, false
	}
	return time.Duration(millis)*time.Millisecond + rest, true
}

// Seconds reads a duration of the API: a number of seconds, or what Parse reads, with an optional
// minus sign and without the limit of a time.Duration. It rounds up, because 0 is often special.
func Seconds(text string) (int64, bool) {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return n, true
	}
	text, negative := strings.CutPrefix(text, "-")
	millis, rest, ok := split(text)
	seconds := int64(math.Ceil(float64(millis)/1000 + rest.Seconds()))
	if negative {
		seconds = -seconds
	}
	return seconds, ok
}

// split returns the days of a duration, in milliseconds, and what follows them.
func split(text string) (millis int64, rest time.Duration, ok bool) {
	if days, after, found := strings.Cut(text, "d"); found {
		n, err := strconv.ParseFloat(days, 64)
		if err != nil || strings.Trim(days, "0123456789.") != "" || n > math.MaxInt32 {
			return 0, 0, false
		}
		millis, text = int64(math.Round(n*24*3600*1000)), cmp.Or(after, "0")
	}
	rest, err := time.ParseDuration(text)
	if err != nil || rest < 0 {
		return 0, 0, false
	}
	return millis, rest, true
}
