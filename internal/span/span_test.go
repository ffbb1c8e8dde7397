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

func FuzzParse(f *testing.F) {
	f.Add("400d12h")
	f.Fuzz(func(t *testing.T, text string) {
		if d, ok := span.Parse(text); ok && d < 0 {
			t.Errorf("%q is %v", text, d)
		}
	})
}
