package dotenv

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestParse(t *testing.T) {
	t.Parallel()
	got, err := Parse("# top\r\n\r\nexport A=b c # why\r\nB = 'x $y #z\nmore'\nC=\"1\\n\\$2 5$\" # why\nD=\nE= # none\nF=a=b")
	want := []Variable{{"A", "b c"}, {"B", "x $y #z\nmore"}, {"C", "1\n$2 5$"}, {"D", ""}, {"E", ""}, {"F", "a=b"}}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Error(err, diff)
	}
}

func TestRefusalsNameTheLineAndNoValue(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"B=hunter#2": "single quotes", "B=hunter$2": "single quotes", `B="hunter${X}"`: "single quotes", `B="hunter\2"`: "single quotes",
		`B="hunter\temp"`: "single quotes", `B="hunter$$"`: "single quotes", "B=hunter\rC=2": "carriage return",
		"B='hunter": "not closed", `B="hunter\"`: "not closed", "B='hunter'2": "follows", "hunter2": "NAME=VALUE", "A=hunter2": "twice",
	} {
		_, err := Parse("A=1\n" + line)
		if err == nil || !strings.HasPrefix(err.Error(), "line 2: ") || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%s: got %v, want %s", line, err, want)
		}
	}
}

var values = []string{"", "plain", "it's $HOME `id` \"x\" \\n \\", "a\nb\n", " # ", "$(id)"}

func TestAShellReadsWhatFormatWrites(t *testing.T) {
	t.Parallel()
	for _, value := range values {
		text, err := Format([]Variable{{"A", value}})
		if err != nil {
			t.Fatal(err)
		}
		if got, err := exec.Command("sh", "-c", text+`printf %s "$A"`).Output(); err != nil || string(got) != value {
			t.Errorf("got %q (%v), want %q", got, err, value)
		}
	}
}

// FuzzParse reads anything without a panic, and reads back what Format writes.
func FuzzParse(f *testing.F) {
	for _, value := range values {
		f.Add(value)
	}
	f.Fuzz(func(t *testing.T, value string) {
		_, _ = Parse(value)
		want := []Variable{{"A", value}}
		if text, err := Format(want); err == nil {
			if got, err := Parse(text); err != nil || !cmp.Equal(want, got) {
				t.Errorf("got %q (%v), want %q", got, err, want)
			}
		}
	})
}
