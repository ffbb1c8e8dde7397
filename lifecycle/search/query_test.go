package search

import (
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/core/credential/inventory"
)

func FuzzQuery(f *testing.F) {
	f.Add(`db owner:"a ""b"", c",d is:overdue due:2030-01-31 in:secret/ "`)
	f.Fuzz(func(t *testing.T, text string) {
		g := &inventory.Group{Traits: new(inventory.Traits), First: new(inventory.Row), Last: new(inventory.Row), Count: 1}
		g.Traits.Owner = text
		if q, err := parseQuery(text); err == nil && q.in("secret/")(g) == inventory.Some {
			t.Errorf("%q is undecided for a single row", text)
		}
		q, err := parseQuery(`owner:"` + strings.ReplaceAll(text, `"`, `""`) + `"`)
		if err == nil && q.in("secret/")(g) != inventory.All {
			t.Errorf("the quoted owner %q does not match itself", text)
		}
	})
}
