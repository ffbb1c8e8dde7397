package search

import (
	"strings"
	"testing"
)

func FuzzQuery(f *testing.F) {
	f.Add(`db owner:"a ""b"", c",d is:overdue due:2030-01-31 in:secret/ "`)
	f.Fuzz(func(t *testing.T, text string) {
		if q, err := parseQuery(text); err == nil {
			q.matches(&row{labels: new(labels)})
		}
		q, err := parseQuery(`owner:"` + strings.ReplaceAll(text, `"`, `""`) + `"`)
		if err == nil && !q.matches(&row{labels: &labels{owner: text}}) {
			t.Errorf("the quoted owner %q does not match itself", text)
		}
	})
}
