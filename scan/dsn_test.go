package scan

import (
	"encoding/json"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/dsntest"
)

var resemblesPlaceholder = regexp.MustCompile(`\.\.\.|\*\*\*|<%`)

// The pattern knew two networks, and began the password after its last colon.
func TestScannerFindsTheDriversPassword(t *testing.T) {
	t.Parallel()
	check := func(c dsntest.Case, path, text string) {
		t.Helper()
		if resemblesPlaceholder.MatchString(c.Password) {
			return
		}
		r := must(defaults().Reader(t.Context(), path, strings.NewReader(text)))
		var values []string
		for _, f := range r.Findings {
			values = append(values, f.Value.expose())
		}
		if !slices.Contains(values, c.Password) || c.Shows(string(must(json.Marshal(r)))) {
			t.Errorf("found %q in %s", values, text)
		}
	}
	// Brackets are left out, because a value with ${A} or f(a) counts as a reference.
	for _, c := range dsntest.Cases(t, " !\"#$%&'*+,-./:;<=>?@\\^_`|~é") {
		var text strings.Builder
		encoder := json.NewEncoder(&text)
		encoder.SetEscapeHTML(false)
		if err := encoder.Encode(map[string]string{"main": c.Text}); err != nil {
			t.Fatal(err)
		}
		check(c, "a.json", text.String())
		if !strings.ContainsAny(c.Text, `'\`) {
			check(c, ".env", "MAIN='"+c.Text+"'")
		}
	}
	for _, c := range dsntest.Cases(t, "!#$*+-./:=@^_|~é") {
		if !strings.Contains(c.Text, " = ") { // which in source code is an assignment
			check(c, "main.go", `db, err := sql.Open(driver, "`+c.Text+`")`)
		}
	}
}

func TestOtherDataSourceNames(t *testing.T) {
	t.Parallel()
	secret := random(1, 5) + "+" + random(2, 5)
	for _, c := range [][2]string{
		{"a.txt", "mysql:app:{{S}}@tcp(db:3306)/shop"},
		{"a.txt", "${DSN:-app:{{S}}@tcp(db:3306)/shop}"},
		{"a.txt", "jdbc:oracle:thin:app/{{S}}@//db/shop"},
		{"a.py", `oracledb.connect("app/{{S}}@db/shop")`},
		{"a.py", `connect('app/{{S}}@db:1521/shop')`},
		{"a.go", `sql.Open("snowflake", "app:{{S}}@org-account/shop")`},
		{"a.go", `open("app:{{S}}@org-account/shop/public?warehouse=w")`},
	} {
		if got := valuesIn(t, defaults(), c[0], fill(c[1], secret)); !slices.Equal(got, []string{secret}) {
			t.Errorf("%s: found %q", c[1], got)
		}
	}
}

func TestIgnoreEntryForTheEndOfAPasswordStillApplies(t *testing.T) {
	t.Parallel()
	head, tail, ignore := random(1, 8), random(2, 8), new(Ignore)
	dir := writeFiles(t, t.TempDir(), map[string]string{"ignore": fingerprint("database-dsn", "a.txt", tail) + " database-dsn a.txt"})
	if err := ignore.AddFile(filepath.Join(dir, "ignore")); err != nil {
		t.Fatal(err)
	}
	text := fill("app:{{S}}@tcp(db)/shop\n", head+":"+tail) + fill("app:{{S}}@tcp(db)/shop\n", tail+":"+head)
	expect(t, scanFiles(t, must(New(Options{Ignore: ignore})), map[string]string{"a.txt": text}), "a.txt:2 database-dsn")
}
