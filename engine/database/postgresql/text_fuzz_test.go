package postgresql

import (
	"context"
	"math/rand/v2"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/conclave-secrets/conclave/engine/database/statement"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// place is a template whose server answers with the value that was put in.
type place struct {
	template string
	// column says that the answer is the name of the column.
	column bool
	// plain says that a value with other characters than letters and digits may be refused.
	plain bool
	// nothing says that the value makes no difference.
	nothing bool
}

const showValue = `; SELECT current_setting('test.value')`

var places = map[string]place{
	"string":             {template: `SELECT '{{name}}'`},
	"string and more":    {template: `SELECT 'a', 'b' WHERE '{{name}}' IS NULL UNION SELECT '{{name}}', 'it''s'`},
	"string of escapes":  {template: `SELECT E'{{name}}'`},
	"identifier":         {template: `SELECT 1 AS "{{name}}"`, column: true},
	"no quotes":          {template: `SELECT 1 AS {{name}}`, column: true},
	"dollars":            {template: `SELECT $${{name}}$$`},
	"tagged dollars":     {template: `SELECT $x${{name}}$x$`},
	"comments":           {template: "SELECT 'same' /* {{name}} /* */ ' */ -- {{name}}", nothing: true},
	"body":               {template: `DO $$ BEGIN PERFORM set_config('test.value', '{{name}}', false); END $$` + showValue},
	"identifier in body": {template: `DO $x$ DECLARE "{{name}}" text := '{{name}}'; BEGIN PERFORM set_config('test.value', "{{name}}", false); END $x$` + showValue},
	"formatted":          {template: `DO $$ BEGIN EXECUTE format('SELECT set_config(''test.value'', %L, false)', '{{name}}'); END $$` + showValue},
	"statement in body":  {template: `DO $$ BEGIN EXECUTE 'SELECT set_config(''test.value'', ''{{name}}'', false)'; END $$` + showValue, plain: true},
	"joined in body":     {template: `DO $$ BEGIN EXECUTE 'SELECT set_config(''test.value'', ''' || '{{name}}' || ''', false)'; END $$` + showValue, plain: true},
	"role":               {template: `CREATE ROLE "{{name}}" PASSWORD '{{password}}'; SELECT rolname FROM pg_roles WHERE rolname = '{{name}}'`},
}

// FuzzText puts names into templates, in every place where one can stand, and asks a real server
// what it has got.
func FuzzText(f *testing.F) {
	s := dbtest.PostgreSQL(f)
	s.Exec("CREATE TABLE canary(a int)")
	c, err := pgx.Connect(f.Context(), s.URL(s.User, s.Password, "postgres"))
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { _ = c.Close(context.Background()) })
	r := rand.New(rand.NewPCG(testsize.Seed(f), 1))
	for range testsize.Rounds(5000, 300) {
		f.Add(dbtest.Text(r, maxName))
	}
	f.Fuzz(func(t *testing.T, name string) {
		if !utf8.ValidString(name) || strings.IndexByte(name, 0) >= 0 || name == "" || len(name) > maxName {
			return // refused before, as the tests of statement show
		}
		for at, p := range places {
			got, err := ask(t, c.PgConn(), p, name)
			switch {
			case p.plain && fault.Is(err, fault.Precondition):
			case err != nil:
				t.Errorf("%s, %q: %v", at, name, err)
			case p.nothing && got != "same" || !p.nothing && got != name:
				t.Errorf("%s: %q has become %q", at, name, got)
			}
		}
		if _, err := c.Exec(t.Context(), "SELECT a FROM canary"); err != nil {
			t.Fatalf("%q has done more: %v", name, err)
		}
	})
}

// ask runs the statements of a template, takes them back, and returns the last answer.
func ask(t *testing.T, c *pgconn.PgConn, p place, name string) (string, error) {
	t.Helper()
	templates, err := parse(statement.Step{Name: "test", Values: []string{"name", "password"}}, []string{p.template})
	if err != nil {
		return "", err
	}
	defer func() { _, _ = batch(t.Context(), c, []string{"ROLLBACK"}) }()
	if _, err = batch(t.Context(), c, []string{"BEGIN"}); err != nil {
		return "", err
	}
	got := ""
	for _, one := range templates {
		text, err := one.Render(&statement.Values{Name: name, Password: name})
		if err != nil {
			return "", err
		}
		result := c.ExecParams(t.Context(), text, nil, nil, nil, nil).Read()
		if result.Err != nil {
			return "", result.Err
		}
		if p.column && len(result.FieldDescriptions) == 1 {
			got = result.FieldDescriptions[0].Name
		} else if len(result.Rows) == 1 {
			got = string(result.Rows[0][0])
		}
	}
	return got, nil
}
