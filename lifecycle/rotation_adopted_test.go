package lifecycle_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// After a change of the password policy, the next rotation locked out adopted servers.
func TestStaticPasswordsFitAdoptedFiles(t *testing.T) {
	t.Parallel()
	const role = "web.prod.my-shop-postgresql-shop"
	s, pg := scenario.New(t, database.Engine()).Unseal(), dbtest.PostgreSQL(t)
	pg.Exec("CREATE ROLE shop LOGIN")
	require := func(symbols string) {
		text := fmt.Sprintf("length = 90\nrule \"charset\" { charset = \"abcdefgh\" }\nrule \"charset\" {\ncharset = %q\nmin-chars = 1\n}", symbols)
		s.Op(engine.Write, "sys/policies/password/p", fmt.Sprintf(`{"policy": %q}`, text))
	}
	adopt := func(files string) {
		s.Op(engine.Write, "secret/metadata/web/my-shop/prod/postgresql-shop", fmt.Sprintf(`{"custom_metadata": {"server_1": %q}}`, files))
	}
	last := ""
	expect := func(cause, symbols string) {
		t.Helper()
		testwait.Eventually(t, func() error {
			next := fmt.Sprint(s.Op(engine.Read, "database/static-creds/"+role, "")["password"])
			if next == last {
				return fmt.Errorf("%s: the password is unchanged", cause)
			}
			last = next
			return nil
		})
		if _, err := pg.Query("shop", last, "SELECT 1"); err != nil || strings.Trim(last, "abcdefgh"+symbols) != "" {
			t.Errorf("%s: %q, %v", cause, last, err)
		}
	}
	require("!")
	s.Op(engine.Write, "sys/mounts/database", `{"type": "database"}`)
	s.Op(engine.Write, "database/config/pg", fmt.Sprintf(`{"plugin_name": "postgresql", "allowed_roles": "*", "password_policy": "p",
		"connection_url": "postgresql://{{username}}:{{password}}@%s/postgres", "username": %q, "password": %q}`, pg.Address(), pg.User, pg.Password))
	adopt(`{"host": "web1"}`)
	s.Op(engine.Write, "database/static-roles/"+role, `{"db_name": "pg", "username": "shop", "rotation_period": "20m"}`)
	expect("unknown files and a required symbol", "!")
	require("!$(^;-")
	s.Op(engine.Write, "database/rotate-role/"+role, "")
	expect("unknown files", "-")
	adopt(`{"host": "web1", "quotings": ["ini-double-inert"]}`)
	require("$`!")
	s.Advance(21 * time.Minute)
	defer s.RunJobs()()
	expect("the schedule", "!")
	require("`")
	if _, err := s.Try(engine.Write, "database/rotate-role/"+role, ""); !strings.Contains(fmt.Sprint(err), "adopted file") {
		t.Errorf("no symbol fits: %v", err)
	}
	s.Op(engine.Write, "sys/rotation/rotate/database/static-roles/"+role, `{"compromised": true}`)
	expect("a compromise", "`")
}
