package cli

import (
	"regexp"
	"strings"
	"testing"
)

func TestColoursChangeNoText(t *testing.T) {
	t.Parallel()
	text := Sections{Facts{{"State", "serving"}, {"ALARM", "disk"}}, Table{{"NAME", "VERSION"}, {"db", "2 (deleted)"}}, Line("Done.")}
	got := coloured(text)
	for _, want := range []string{red.paint("ALARM"), bold.paint("NAME  VERSION"), yellow.paint("(deleted)")} {
		if !strings.Contains(got, want) {
			t.Errorf("%q lacks %q", got, want)
		}
	}
	if plain := regexp.MustCompile("\x1b\\[[0-9;]*m").ReplaceAllString(got, ""); plain != text.String() {
		t.Errorf("got %q, want %q", plain, text)
	}
}
