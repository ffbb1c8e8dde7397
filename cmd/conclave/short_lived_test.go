//go:build linux

package main

import (
	"fmt"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
)

func TestShortLivedVariables(t *testing.T) {
	t.Parallel()
	s := dbtest.PostgreSQL(t)
	const first = "sudo -u postgres psql"
	assumed := fmt.Sprintf(`psql '%s' -qc "CREATE ROLE shop_owner LOGIN PASSWORD '$password'" -c 'CREATE DATABASE shop OWNER shop_owner'
url=postgres://shop_owner:$password@%s/shop
psql "$url" -qc 'CREATE TABLE orders AS SELECT 42 AS number'
conclave env set PORT=1 "DATABASE_URL=$url"
psql '%[1]s' `, s.URL(s.User, s.Password, "postgres"), s.Address())
	runGuide(t, "secrets/short-lived.md", `
exec conclave run -- sh -c 'psql "$DATABASE_URL" -Atc "ALTER TABLE orders ADD note text; SELECT number FROM orders"'
stdout 42
exec conclave env list
stdout 'DATABASE_URL .* from database/creds/web.dev.shop'
stdout 'LICENSE_FILE .* file +credential'
exec conclave env diff dev prod
stdout 'from database/creds/web.dev.shop in dev'
exec conclave env inspect TLS_KEY_FILE
stdout 'Issued by +pki/issue/web.dev.server'
! exec conclave env get DATABASE_URL
stderr 'conclave run'
exec conclave env get LICENSE_FILE
stdout seats
! exec conclave env export
stderr allow-incomplete
exec conclave env export --allow-incomplete
stdout PORT=
! stdout '_FILE|_URL'
stderr 'omits .*DATABASE_URL, LICENSE_FILE'
exec conclave env history LICENSE_FILE
! stdout seats

! exec conclave env set PORT --from database/creds/web.dev.shop --yes
stderr 'has no URL'
! exec bash -c 'printf "\377\376" | conclave env set --file KEY_FILE'
stderr 'UTF-8|text'
exec conclave env set --file=false LICENSE_FILE
stdout 'changed LICENSE_FILE'
! exec conclave kv rollback secret/web/orders/dev/config --version 6
stderr 'env rollback'
exec conclave run -- printenv LICENSE_FILE
stdout seats
`, first, assumed, "localhost:5432", s.Address())
	t.Cleanup(func() { // the script is a parallel subtest
		if left, err := s.Query(s.User, s.Password, "SELECT rolname FROM pg_roles WHERE rolname LIKE 'v-%' AND rolcanlogin"); err != nil || len(left) > 0 {
			t.Errorf("accounts are left: %v %v", left, err)
		}
	})
}
