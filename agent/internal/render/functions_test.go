package render

import (
	"errors"
	"strings"
	"testing"
	"text/template"
)

func TestEncode(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	text := `{{ encode "json" . }} {{ . | encode "url-password+json" }} {{ encode "ini-plain" . }}`
	err := template.Must(template.New("").Funcs(helpers()).Parse(text)).Execute(&out, `hunter"2`)
	if want := `"hunter\"2" hunter%222 `; out.String() != want {
		t.Errorf("got %s, want %s", &out, want)
	}
	if !errors.As(err, new(safe)) || strings.Contains(err.Error(), "hunter") {
		t.Errorf("a value that does not fit: %v", err)
	}
}
