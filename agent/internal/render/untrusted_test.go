package render

import (
	"strings"
	"testing"
)

func executeUntrusted(text string) (string, error) {
	t, err := Parse("t", text, Options{Untrusted: true})
	if err != nil {
		return "", err
	}
	out, err := t.ExecuteWith(nil, map[string]any{"user": "app", "url": "a/b", "json": `{"hosts":["x","y"]}`, "large": strings.Repeat("x", 1<<16)})
	return string(out), err
}

func TestUntrustedTemplates(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		``: "",
		`{{ printf "%s:%s" .user .url | base64Encode }}`:                         "YXBwOmEvYg==",
		`{{ .url | urlquery }} {{ replaceAll "/" "-" .url | toJSON }}`:           `a%2Fb "a-b"`,
		`{{ range $k, $v := . }}{{ if eq $k "user" }}{{ $v }}{{ end }}{{ end }}`: "app",
		`{{ range (parseJSON .json).hosts }}{{ . }},{{ end }}`:                   "x,y,",
		`{{ range .none }}a{{ else }}b{{ end }}`:                                 "b",
		`{{ .none | sprig_default "guest" | sprig_quote }}`:                      `"guest"`,
	} {
		if got, err := executeUntrusted(text); got != want || err != nil {
			t.Errorf("%s gives %q, not %q: %v", text, got, want, err)
		}
	}
}

// The cases are small enough to finish if a bound is missing.
func TestUntrustedTemplatesAreBounded(t *testing.T) {
	t.Parallel()
	const spent = "processes more than"
	for text, want := range map[string]string{
		`{{ range 3 }}{{ end }}`:                                              "only a map or a list",
		`{{ define "a" }}{{ end }}{{ template "a" }}`:                         "cannot call other templates",
		`{{ if .none }}{{ else }}{{ len (sprig_until 3) }}{{ end }}`:          "cannot use sprig_until",
		`{{ range . }}{{ with (scratch).Get }}{{ end }}{{ end }}`:             "cannot use scratch",
		`{{ secret "secret/a" }}`:                                             "cannot read other secrets",
		`{{ printf "%9s" .user }}`:                                            "printf supports only",
		`{{ printf "%[1]s%[1]s" .user }}`:                                     "printf supports only",
		`{{ print .none }}`:                                                   "missing",
		`{{ $a := .large }}` + strings.Repeat(`{{ $a = print $a $a }}`, 9):    spent,
		`{{ len (replaceAll "x" (slice .large 0 300) .large) }}`:              spent,
		strings.Repeat(`{{ range $ }}`, 10) + strings.Repeat(`{{ end }}`, 10): spent,
	} {
		if _, err := executeUntrusted(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.80s: got the error %v, want %q", text, err, want)
		}
	}
}
