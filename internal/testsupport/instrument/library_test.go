package instrument

import (
	"strings"
	"testing"
)

func TestOverlayNamesWhatDoesNotFit(t *testing.T) {
	dir := t.TempDir()
	l, err := openLibrary(dir, "")
	if err != nil {
		t.Fatal(err)
	}
	l.files["time/time.go"] = "package time\n"
	const want = `time/time.go has "func Now() Time {`
	if _, err := l.build(dir, map[string]string{}); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("the error lacks %q: %v", want, err)
	}
}
