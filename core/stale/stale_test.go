package stale

import (
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestParseBound(t *testing.T) {
	const refused = -1
	for text, want := range map[string]time.Duration{
		"": 0, "0": 0, "5": 5 * time.Second, "500ms": 500 * time.Millisecond, "1h": time.Hour,
		"3601": refused, "-1s": refused, "true": refused, "1.5": refused, "99999999999999999999": refused,
	} {
		if got, err := ParseBound("h", text); want == refused && !fault.Is(err, fault.Invalid) || want != refused && (err != nil || got != want) {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
}

func FuzzParseBound(f *testing.F) {
	f.Add("10m")
	f.Add("4294967295")
	f.Fuzz(func(t *testing.T, text string) {
		if bound, _ := ParseBound("h", text); bound < 0 || bound > time.Hour {
			t.Error(bound)
		}
	})
}
