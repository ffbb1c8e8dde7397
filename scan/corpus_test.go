package scan

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// corpus reads lines of the form "PATH | CONTENT", in which ⏎ is a line end.
func corpus(name string) (files [][2]string) {
	for line := range strings.Lines(string(must(os.ReadFile("testdata/" + name)))) {
		path, text, _ := strings.Cut(line, " | ")
		files = append(files, [2]string{"/" + path, strings.ReplaceAll(text, "⏎", "\n")})
	}
	return files
}

func valuesIn(t *testing.T, s *Scanner, path, text string) (values []string) {
	for _, f := range must(s.Reader(t.Context(), path, strings.NewReader(text))).Findings {
		values = append(values, f.Value.expose())
	}
	return values
}

func TestCredentialsOfTheCorpus(t *testing.T) {
	t.Parallel()
	for i, c := range corpus("credentials.list") {
		secrets := []string{random(i, 5) + "+7^" + random(-i, 5), "Harbor2031!", random(i, 20)}
		if strings.Contains(c[1], "{{K}}") {
			c[1], secrets = strings.ReplaceAll(c[1], "{{K}}", "{{S}}"), []string{random(i, 40)}
		}
		for _, secret := range secrets {
			if got := valuesIn(t, defaults(), c[0], fill(c[1], secret)); len(got) != 1 || strings.TrimSuffix(got[0], " a") != secret {
				t.Errorf("%q: found %q, want %q", c, got, secret)
			}
		}
		for _, placeholder := range []string{"changeme", "${DB_PASSWORD}"} {
			if got := valuesIn(t, defaults(), c[0], fill(c[1], placeholder)); got != nil {
				t.Errorf("%q: found %q", c, got)
			}
		}
	}
}

func TestHarmlessFilesOfTheCorpus(t *testing.T) {
	t.Parallel()
	s := must(New(Options{Deployed: true}))
	for _, c := range corpus("harmless.list") {
		if got := valuesIn(t, s, c[0], c[1]); got != nil {
			t.Errorf("%q: found %q", c, got)
		}
	}
}

func TestValuesAreExact(t *testing.T) {
	t.Parallel()
	secret := random(1, 7)
	for _, c := range [][3]string{
		{"config.php", `<?php define('DB_PASSWORD', '{{S}}\'a');`, "{{S}}'a"},
		{"compose.yaml", "services:\n  db:\n    environment:\n      DB_PASSWORD: {{S}}$$a\n", "{{S}}$a"},
		{"a.json", `{"Main": "Server=db;Password={{S}}<a;"}`, "{{S}}<a"},
	} {
		if got := valuesIn(t, defaults(), c[0], fill(c[1], secret)); !slices.Equal(got, []string{fill(c[2], secret)}) {
			t.Errorf("%s: found %q", c[0], got)
		}
	}
}
