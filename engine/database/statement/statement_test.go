package statement

import (
	"strings"
	"testing"
)

// odd has all that could end quotes or a comment.
const odd = `a"b'c\d$$e` + "`f*/--\n;"

func TestRender(t *testing.T) {
	t.Parallel()
	safe := &Values{Name: "v-token-app-x1", Password: "pass", Expiration: "2026-12-24 07:35:00+0000"}
	wild := &Values{Name: odd, Password: odd, Expiration: safe.Expiration}
	tests := map[string]struct {
		dialect  Dialect
		template string
		values   *Values
		want     string // statements, parted by " | "
	}{
		"as people write it": {
			PostgreSQL, `CREATE ROLE "{{name}}" WITH LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'; GRANT SELECT ON ALL TABLES IN SCHEMA public TO "{{name}}";`, safe,
			`CREATE ROLE "v-token-app-x1" WITH LOGIN PASSWORD 'pass' VALID UNTIL '2026-12-24 07:35:00+0000' |  GRANT SELECT ON ALL TABLES IN SCHEMA public TO "v-token-app-x1"`,
		},
		"the older name":        {PostgreSQL, `DROP ROLE "{{username}}"`, safe, `DROP ROLE "v-token-app-x1"`},
		"identifier":            {PostgreSQL, `SELECT 1 AS "{{name}}"`, &Values{Name: `a"b`}, `SELECT 1 AS "a""b"`},
		"literal":               {PostgreSQL, `SELECT '{{name}}'`, &Values{Name: `a'b\`}, `SELECT 'a''b\'`},
		"literal with escapes":  {PostgreSQL, `SELECT E'{{name}}'`, &Values{Name: `a'b\`}, `SELECT E'a''b\\'`},
		"without quotes":        {PostgreSQL, `ALTER ROLE {{name}} PASSWORD {{password}}`, &Values{Name: `a"b`, Password: `c'd`}, `ALTER ROLE "a""b" PASSWORD 'c''d'`},
		"in dollars":            {PostgreSQL, `SELECT $${{name}}$$`, &Values{Name: `a$$b`}, `SELECT $q0$a$$b$q0$`},
		"at the end of dollars": {PostgreSQL, `SELECT $${{name}}$$`, &Values{Name: `a$`}, `SELECT $q0$a$$q0$`},
		"in a body": {
			PostgreSQL, `DO $$ BEGIN IF 1 = 1 THEN PERFORM '{{name}}'; END IF; END $$; SELECT 1`, &Values{Name: `a'$$`},
			`DO $q0$ BEGIN IF 1 = 1 THEN PERFORM 'a''$$'; END IF; END $q0$ |  SELECT 1`,
		},
		"a verifier": {
			PostgreSQL, `ALTER ROLE a PASSWORD '{{password}}'; DO $$ BEGIN ALTER USER MAPPING FOR a SERVER b OPTIONS (SET password '{{password}}'); ALTER ROLE a PASSWORD {{password}}; END $$; SELECT '{{password}}'`,
			&Values{Password: "clear", Proof: "'hash'"},
			`ALTER ROLE a PASSWORD 'hash' |  DO $$ BEGIN ALTER USER MAPPING FOR a SERVER b OPTIONS (SET password 'clear'); ALTER ROLE a PASSWORD 'hash'; END $$ |  SELECT 'clear'`,
		},
		"comments":         {PostgreSQL, "SELECT 1 -- {{name}};\n, /* {{name}} /* ; */ ' */ 2", wild, "SELECT 1 -- {{name}};\n, /* {{name}} /* ; */ ' */ 2"},
		"an array":         {PostgreSQL, `SELECT '{{1,2},{3,4}}'::int[]`, wild, `SELECT '{{1,2},{3,4}}'::int[]`},
		"nothing to do":    {PostgreSQL, " ; -- none\n;", wild, ""},
		"MySQL":            {MySQL, `CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'`, &Values{Name: `a'b`, Password: `c\d"`}, `CREATE USER 'a''b'@'%' IDENTIFIED BY 'c\\d"'`},
		"MySQL, a proof":   {MySQL, `CREATE USER {{name}}@'%' IDENTIFIED BY "{{password}}"`, &Values{Name: "a`b", Proof: `PASSWORD '*00'`}, "CREATE USER `a``b`@'%' IDENTIFIED BY PASSWORD '*00'"},
		"MySQL, backticks": {MySQL, "GRANT SELECT ON `db`.* TO `{{name}}`", &Values{Name: "a`b"}, "GRANT SELECT ON `db`.* TO `a``b`"},
		"MySQL, comments":  {MySQL, "SELECT 1 # ; '\n, 2 -- '\n, 3--1 /* ' */ /*!50001 , '{{name}}' */", &Values{Name: "a'b"}, "SELECT 1 # ; '\n, 2 -- '\n, 3--1 /* ' */ /*!50001 , 'a''b' */"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			all, err := Parse(tt.dialect, Step{"creation_statements", Creation.Values, nil}, []string{tt.template})
			if err != nil {
				t.Fatal(err)
			}
			got := make([]string, len(all))
			for i, one := range all {
				if got[i], err = one.Render(tt.values); err != nil {
					t.Fatal(err)
				}
			}
			if s := strings.Join(got, " | "); s != tt.want {
				t.Errorf("\n%s\nnot\n%s", s, tt.want)
			}
		})
	}
}

func TestParseRefuses(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		step     Step
		template string
		want     string
	}{
		"open quotes":             {Creation, "GRANT\n \"{{name}} TO x", "creation_statements, line 2, column 2: unterminated"},
		"an open comment":         {Creation, "SELECT /* {{name}}", "column 8: unterminated"},
		"an open body":            {Creation, "DO $x$ {{name}} $$", "column 4: unterminated"},
		"an unknown value":        {Creation, "SELECT '{{role}}'", "column 9: unknown placeholder; use {{name}}, {{password}}, {{expiration}}"},
		"spaces":                  {Creation, "SELECT '{{ name }}'", "column 9: unknown placeholder"},
		"a value of another step": {Revocation, `ALTER ROLE "{{name}}" PASSWORD '{{password}}'`, "revocation_statements, line 1, column 33: unknown placeholder; use {{name}}"},
		"in a body":               {Creation, "DO $$ BEGIN\n  {{nam}}; END $$", "line 2, column 3: unknown placeholder"},
		"half a name":             {Creation, "CREATE ROLE app_{{name}}", "column 17: put quotes around"},
		"two values":              {Creation, "CREATE ROLE {{name}}{{name}}", "column 13: put quotes around"},
		"the same for everybody":  {Creation, "CREATE ROLE app", "creation_statements must contain {{name}}"},
		"no new password":         {Rotation, `ALTER ROLE "{{name}}" LOGIN`, "rotation_statements must contain {{password}}"},
		"a command of psql":       {Creation, `\c app`, "column 1: psql commands"},
		"another language":        {Creation, `DO $$ x = "{{name}}" $$ LANGUAGE plpython3u`, "column 4: placeholders are supported only in SQL and PL/pgSQL"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			if _, err := Parse(PostgreSQL, tt.step, []string{tt.template}); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("%v, not %q", err, tt.want)
			}
		})
	}
}

// A string in a body may be a statement of its own, whose quotes nobody knows.
func TestRenderRefuses(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		template string
		values   *Values
	}{
		"a statement in a string": {`DO $$ BEGIN EXECUTE 'CREATE ROLE "{{name}}"'; END $$`, &Values{Name: `a"b`}},
		"a joined statement":      {`DO $$ BEGIN EXECUTE 'CREATE ROLE ' || '{{name}}'; END $$`, &Values{Name: `a SUPERUSER`}},
		"a joined comment":        {`DO $$ BEGIN EXECUTE '{{name}}' || ' x'; END $$`, &Values{Name: `a--`}},
		"too long a name":         {`CREATE ROLE "{{name}}_owner"`, &Values{Name: strings.Repeat("a", 60)}},
		"an end of the text":      {`SELECT '{{name}}'`, &Values{Name: "a\x00"}},
		"no UTF-8":                {`SELECT '{{name}}'`, &Values{Name: "a\xff"}},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			all, err := Parse(PostgreSQL, Creation, []string{tt.template})
			if err != nil {
				t.Fatal(err)
			}
			if got, err := all[0].Render(tt.values); err == nil {
				t.Errorf("it became %s", got)
			}
			if got, err := all[0].Render(&Values{Name: "v-token-app-x1"}); err != nil {
				t.Errorf("a usual name: %v, %s", err, got)
			}
		})
	}
}

// FuzzParse looks for texts that make the scanner fail or lose a part.
func FuzzParse(f *testing.F) {
	for _, s := range []string{`SELECT '{{name}}'; "{{name}}"`, "DO $$ '{{name}}' $$", `E'\'{{name}}'`, "/* */ -- \n$1", "`{{name}}`#", `U&"\0061"`} {
		f.Add(s, odd, true)
		f.Add(s, odd, false)
	}
	f.Fuzz(func(t *testing.T, text, name string, mysql bool) {
		d := PostgreSQL
		if mysql {
			d = MySQL
		}
		all, err := Parse(d, Revocation, []string{text})
		if err != nil {
			return
		}
		for _, one := range all {
			got, err := one.Render(&Values{Name: name})
			if err != nil {
				continue
			}
			again, err := Parse(d, Step{Values: []string{"name"}}, []string{got})
			if err == nil && len(again) != 1 && !strings.Contains(got, "{{") {
				t.Errorf("%q is %d statements", got, len(again))
			}
		}
	})
}
