package span_test

import (
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/span"
)

func TestString(t *testing.T) {
	for d, want := range map[time.Duration]string{
		768 * time.Hour: "32d", 767*time.Hour + 59*time.Minute + 58*time.Second: "31d23h", 90 * time.Minute: "1h30m", time.Hour + time.Second: "1h",
		59*time.Minute + 58*time.Second: "59m58s", 5 * time.Minute: "5m", 1500 * time.Millisecond: "1s", 0: "0s",
	} {
		if got := span.String(d); got != want {
			t.Errorf("%v is %s, not %s", d, got, want)
		}
	}
}

func TestSettingsAndTheAPIReadTheSameDurations(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"0": 0, "+5s": 5 * time.Second, "500ms": 500 * time.Millisecond, "1.5h": 90 * time.Minute, "1d12h": 36 * time.Hour, "1.5d": 36 * time.Hour,
		"0.1d": 8640 * time.Second, "100000d": 100000 * 24 * time.Hour,
	} {
		if got, ok := span.Parse(text); !ok || got != want {
			t.Errorf("%q is %v", text, got)
		}
		if got, ok := span.Seconds(text); !ok || got != int64((want+time.Second-1)/time.Second) {
			t.Errorf("%q is %d seconds", text, got)
		}
	}
	for _, text := range []string{"", "d", "1d-1h", "1h1d", "1e3d", "--1s", "1 d", "99999999999d"} {
		_, isSetting := span.Parse(text)
		if _, ok := span.Seconds(text); ok || isSetting {
			t.Errorf("%q is accepted", text)
		}
	}
	for text, want := range map[string]int64{"90": 90, "-1": -1, "-1d": -86400, "365000d": 365000 * 86400} {
		_, isSetting := span.Parse(text)
		if got, ok := span.Seconds(text); !ok || got != want || isSetting {
			t.Errorf("%q is %d seconds; valid as a setting: %t", text, got, isSetting)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("400d12h")
	f.Fuzz(func(t *testing.T, text string) {
		if d, ok := span.Parse(text); ok && d < 0 {
			t.Errorf("%q is %v", text, d)
		}
	})
}
