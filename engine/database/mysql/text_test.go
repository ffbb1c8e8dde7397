package mysql

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/engine/database/statement"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// texts puts names that are hard to quote into templates, and asks the server what it has got.
func texts(t *testing.T, s *dbtest.Server) {
	k := kind(s)
	db := k.Open(t, k.Settings()).(*server)
	places := map[string]string{
		"string":        `SELECT '{{name}}'`,
		"double quotes": `SELECT "{{name}}"`,
		"in a comment":  "SELECT /*!50001 '{{name}}' */ -- ' {{name}}\n # {{name}} '\n /* ' {{name}} */",
		"identifier":    "SELECT `a{{name}}b` FROM (SELECT '{{name}}' AS `a{{name}}b`) t",
		"no quotes":     "SELECT CONCAT({{password}})",
	}
	r := rand.New(rand.NewPCG(testsize.Seed(t), 2))
	for range testsize.Rounds(5000, 200) {
		name := dbtest.Text(r, 32)
		for at, place := range places {
			templates, err := statement.Parse(statement.MySQL, statement.Step{Values: []string{"name", "password"}}, []string{place})
			if err != nil {
				t.Fatal(at, err)
			}
			text, err := templates[0].Render(&statement.Values{Name: name, Password: name})
			if err != nil {
				t.Fatal(at, err)
			}
			got, err := column(t.Context(), db.db, text)
			if at == "identifier" && err != nil && strings.Contains(err.Error(), "Error 1300") {
				continue // identifiers have no characters beyond 0xFFFF
			}
			if err != nil || len(templates) != 1 || len(got) != 1 || got[0] != name {
				t.Errorf("%s: %q has become %q: %v", at, name, got, err)
			}
		}
	}
}
