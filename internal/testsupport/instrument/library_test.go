package instrument

import (
	"strings"
	"testing"
)

func TestOverlayNamesWhatDoesNotFit(t *testing.T) {
	for want, change := range map[string]func(*library){
		"does not fit go1.99.0; use go1.26": func(l *library) { l.version = "go1.99.0" },
		`runtime/mgc.go has "func GC() {\n" 0 times`: func(l *library) {
			l.files["runtime/mgc.go"] = "package runtime\n"
		},
	} {
		l, err := openLibrary()
		if err != nil {
			t.Fatal(err)
		}
		change(l)
		if err := l.patch(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error lacks %q: %v", want, err)
		}
	}
}
