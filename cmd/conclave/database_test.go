//go:build linux

package main

import (
	"fmt"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
)

// The tutorial of docs/secrets/databases.md works as it stands there, with a PostgreSQL server of
// its own.
func TestDatabases(t *testing.T) {
	t.Parallel()
	s := dbtest.PostgreSQL(t)
	runGuide(t, "secrets/databases.md", `
stdout 'Rotated the password of connection shop'
stdout 'lease_duration +3600'
stdout ' number \n-+\n +42\n'
stdout '^database/creds/ro/'
stderr '^There are no leases\.$'
stdout 'username +app'

exec conclave database health
exec conclave database health shop

exec conclave database role rw --reassign-owned-to shop_owner --connection-details=false
exec conclave database role rw
stdout 'reassign_owned_to +shop_owner'
! stdout connection_details
! exec conclave database role rw --reassign-owned-to conclave
stderr 'must not be the account of the connection'
! exec conclave database role --connection-details
stderr 'needs the name of a role'

# One lease that had ended kept the others from being revoked.
exec conclave database creds ro
! exec bash -c 'conclave lease revoke nope $(conclave lease list database)'
stdout '^Revoked 1 lease\.$'
stderr 'nope: lease not found'

# A mistake in a path looked like a success, and one in a mount like a role that is missing.
exec conclave lease revoke --prefix database/creds/roo --yes
stdout '^There were no leases below database/creds/roo\.$'
! exec conclave database --mount db role ro
stderr '`+"`conclave mount enable db --type database`"+`'
`,
		"sudo -u postgres psql", fmt.Sprintf("psql '%s'", s.URL(s.User, s.Password, "postgres")),
		"-h localhost -p 5432", fmt.Sprintf("-h %s -p %d", s.Host, s.Port), "localhost:5432", s.Address())
	if left, err := s.Query(s.User, s.Password, "SELECT rolname FROM pg_roles WHERE rolname LIKE 'v-%'"); err != nil || len(left) > 0 {
		t.Errorf("accounts are left: %v %v", left, err)
	}
}
