package envimport

import (
	"errors"
	"fmt"
	"testing"
)

// All variables of a file were parsed before they were counted.
func TestAHugeImportIsRejectedBeforeItIsParsed(t *testing.T) {
	for _, format := range []struct{ start, variable, end string }{
		{"", "V%d=a\n", ""},
		{"export", " V%d=a", "\n"},
		{"{", `"V%d": "a",`, `"LAST": "a"}`},
		{"{", `"V%d": {"computed": "a"},`, `"LAST": "a"}`},
		{"[", `{"key": "V%d", "value": "a"},`, `{"key": "LAST", "value": "a"}]`},
		{"", "V%d: a\n", ""},
		{"environment:\n", "  - V%d=a\n", ""},
	} {
		cost := func(variables int) float64 {
			text := []byte(format.start)
			for i := range variables {
				text = fmt.Appendf(text, format.variable, i)
			}
			text = append(text, format.end...)
			return testing.AllocsPerRun(1, func() {
				if _, _, err := Import(text, Options{}); !errors.Is(err, errTooMany) {
					t.Errorf("%d variables of %q: %.200v", variables, format.variable, err)
				}
			})
		}
		if large, huge := cost(50_000), cost(150_000); huge > 1.1*large+20 {
			t.Errorf("rejecting %q allocates %v times, and %v times for three times the variables", format.variable, large, huge)
		}
	}
}
