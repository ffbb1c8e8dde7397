package dotenv

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestParse(t *testing.T) {
	t.Parallel()
	got, _, err := Parse("# top\r\n\r\nexport A=b c # why\r\nB = 'x $y #z\nmore'\nC=\"1\\n\\$2 5$\" # why\nD=\nE= # none\nF=a=b", false)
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
		_, _, err := Parse("A=1\n"+line, false)
		if err == nil || !strings.HasPrefix(err.Error(), "line 2: ") || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%s: got %v, want %s", line, err, want)
		}
	}
}

func TestExpand(t *testing.T) {
	t.Parallel()
	const text = "A='Sh$op #1'\nB=\"${A} x\" # why\nC=http://${A}/$B\nD='${A}'\nE=\"\\$A $A$A 5$\"\n"
	got, _, err := Parse(text, true)
	want := []Variable{{"A", "Sh$op #1"}, {"B", "Sh$op #1 x"}, {"C", "http://Sh$op #1/Sh$op #1 x"}, {"D", "${A}"}, {"E", "$A Sh$op #1Sh$op #1 5$"}}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Error(err, diff)
	}
	if _, _, err = Parse(text, false); err == nil || strings.Count(err.Error(), "--expand") != 3 {
		t.Errorf("without expansion: %v", err)
	}
	for line, want := range map[string]string{
		"B=$hunter": "no earlier line", "B=${PATH}": "no earlier line", "B=$B": "no earlier line", "B=$C\nC=1": "no earlier line",
		`B="${A:-hunter}"`: "only $NAME", "B=${A": "only $NAME", "B=$(hunter)": "single quotes", "B=$A#hunter": "single quotes", "B=$$A": "single quotes",
	} {
		_, _, err := Parse("A=1\n"+line, true)
		if err == nil || !strings.HasPrefix(err.Error(), "line 2: ") || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%s: got %v, want %s", line, err, want)
		}
	}
}

func TestExpansionIsBounded(t *testing.T) {
	t.Parallel()
	text := "V0=x\n"
	for i := range 100 {
		text += fmt.Sprintf("V%d=$V%d$V%[2]d\n", i+1, i)
	}
	if _, _, err := Parse(text, true); err == nil || err.Error() != "line 21: the expanded values exceed 1 MiB" {
		t.Errorf("got %v", err)
	}
}

func TestAllInvalidLinesAreListed(t *testing.T) {
	t.Parallel()
	_, _, err := Parse("A=\"\\q\nstill A\"\nB=1\nnonsense\nC='x'y\nB=2\n", false)
	if got := regexp.MustCompile(`(?m)^line \d+`).FindAllString(fmt.Sprint(err), -1); !cmp.Equal(got, []string{"line 1", "line 4", "line 5", "line 6"}) {
		t.Errorf("got %v", err)
	}
	if _, _, err = Parse(strings.Repeat("nonsense\n", 1000), false); strings.Count(fmt.Sprint(err), "\n") != maxProblems {
		t.Errorf("got %v", err)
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
		_, _, _ = Parse(value, false)
		_, _, _ = Parse("A=a\n"+value, true)
		want := []Variable{{"A", value}}
		for _, format := range []func([]Variable) (string, error){Format, ForShell, ForLibrary} {
			text, err := format(want)
			if err != nil {
				continue
			}
			if got, _, err := Parse(text, true); err != nil || !cmp.Equal(want, got) {
				t.Errorf("got %q (%v), want %q", got, err, want)
			}
		}
	})
}

func TestNamesIn(t *testing.T) {
	for text, want := range map[string]string{
		"B=\r\nA\r\n\r\n# C=1\r\n":               "[A B] <nil>",
		"export A=1 B=$UNSET\nC=\"x\ny=z\"\nA=2": "[A B C] <nil>",
		"A=\"open\nB=\n":                         "[] line 1",
		"A=1\rB=2\r":                             "[A B] <nil>",
		"export A=$UNSET B=\"\\d\" C=a#b":        "[A B C] <nil>",
		"export PORT=1 to 5 or x=7":              "[] line 1: a shell",
		"export DSN=host=db user=app":            "[] line 1: a shell",
		"export RUST_LOG=hyper=info API_KEY=x":   "[] line 1: a shell",
		"export DSN='host=db user=app' B=":       "[B DSN] <nil>",
		"export A # why\nB=\"x\" (ask)":          "[A B] <nil>",
		"export A=1; export B=2":                 "[] line 1",
		"```\nA=\n```":                           "[] line 1: expected NAME=VALUE\nline 1 is a Markdown",
		"A=\nnot a line\n":                       "[] line 2",
	} {
		if got := fmt.Sprint(NamesIn(text)); !strings.HasPrefix(got, want) {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}
