//go:build accept && linux

package databases

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// product is a kind of database with a role, whose accounts may do one thing and not another.
type product struct {
	name   string
	server *dbtest.Server
	config map[string]any
	// creation are the statements of the role.
	creation, may, mayNot string
	// accounts lists those of the server.
	accounts string
}

func products(t *testing.T) []product {
	pg, maria, redis := dbtest.PostgreSQL(t, dbtest.TLS), dbtest.MariaDB(t, dbtest.TLS), dbtest.Redis(t, dbtest.TLS)
	pg.Exec("CREATE TABLE fruit AS SELECT 'apple' AS name")
	maria.Exec("CREATE TABLE test.fruit AS SELECT 'apple' AS name")
	redis.Exec("SET fruit:a apple")
	return []product{
		{
			name: "postgresql", server: pg,
			config: map[string]any{
				"plugin_name": "postgresql-database-plugin", "connection_url": fmt.Sprintf("postgresql://{{username}}:{{password}}@%s/postgres?sslmode=verify-full", pg.Address()),
			},
			creation: `CREATE ROLE "{{name}}" WITH LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'; GRANT SELECT ON ALL TABLES IN SCHEMA public TO "{{name}}";`,
			may:      "SELECT name FROM fruit", mayNot: "DELETE FROM fruit", accounts: "SELECT rolname FROM pg_roles",
		},
		{
			name: "mariadb", server: maria,
			config:   map[string]any{"plugin_name": "mysql-database-plugin", "connection_url": fmt.Sprintf("{{username}}:{{password}}@tcp(%s)/", maria.Address())},
			creation: "CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'; GRANT SELECT ON test.* TO '{{name}}'@'%';",
			may:      "SELECT name FROM test.fruit", mayNot: "DELETE FROM test.fruit", accounts: "SELECT user FROM mysql.user",
		},
		{
			name: "redis", server: redis,
			config:   map[string]any{"plugin_name": "redis-database-plugin", "host": redis.Host, "port": redis.Port, "tls": true},
			creation: `["~fruit:*", "+@read"]`,
			may:      "GET fruit:a", mayNot: "SET fruit:a pear", accounts: "ACL USERS",
		},
	}
}

func (p *product) connection() map[string]any {
	config := map[string]any{"allowed_roles": "*", "owner": "shop", "environment": "prod", "username": p.server.User, "password": p.server.Password, "tls_ca": p.server.CA}
	for name, value := range p.config {
		config[name] = value
	}
	return config
}

// configure names the product to the mount "database", with the roles NAME and NAME-brief.
func (p *product) configure(t *testing.T, k harness.Caller) {
	t.Helper()
	k.Must(t, "write", "database/config/"+p.name, p.connection())
	k.Must(t, "write", "database/roles/"+p.name, map[string]any{"db_name": p.name, "creation_statements": p.creation, "default_ttl": "1h"})
	k.Must(t, "write", "database/roles/"+p.name+"-brief", map[string]any{"db_name": p.name, "creation_statements": p.creation, "default_ttl": "5s"})
}

func credentials(ctx context.Context, k harness.Caller, path string) (a account, err error) {
	r, err := k.Try(ctx, "read", path, nil, &a)
	a.Lease = r.LeaseID
	return a, err
}

// TestLive gives out accounts of three databases, and takes them back by revocation and by time.
func TestLive(t *testing.T) {
	t.Parallel()
	all := products(t)
	c := harness.Start(t, harness.Options{Profile: harness.Production})
	k := c.GRPC()
	k.Must(t, "write", "sys/mounts/database", map[string]string{"type": "database"})
	for i := range all {
		all[i].configure(t, k)
	}
	var accounts atomic.Int64
	clients := ""
	t.Run("accounts", func(t *testing.T) {
		t.Run("clients", func(t *testing.T) {
			t.Parallel()
			clients = keptByClients(t, all[0].server, c)
		})
		for _, p := range all {
			t.Run(p.name, func(t *testing.T) {
				t.Parallel()
				before := p.listed(t)
				for i := range testsize.Rounds(24, 4) {
					role := p.name
					if i%4 == 3 {
						role += "-brief"
					}
					p.live(t, k, role)
					accounts.Add(1)
				}
				if after := p.listed(t); !slices.Equal(before, after) {
					t.Errorf("there were the accounts %q, and there are %q", before, after)
				}
			})
		}
	})
	if !t.Failed() {
		harness.Report(t, "credentials log in, may do what their role says and no more, and neither log in nor keep a session after their end; clients of Vault keep them unchanged",
			"%d accounts of PostgreSQL, MariaDB and Redis did so, three of four revoked and the others expired; %s renewed theirs over HTTP", accounts.Load(), clients)
	}
}

// live follows one account from its lease to its end.
func (p *product) live(t *testing.T, k harness.Caller, role string) {
	a, err := credentials(t.Context(), k, "database/creds/"+role)
	if err != nil {
		t.Fatal(err)
	}
	session, err := p.server.Login(a.Username, a.Password)
	if err != nil {
		t.Fatalf("%s does not log in: %v", a.Username, err)
	}
	defer session.Close()
	if rows, err := session.Query(p.may); err != nil || len(rows) != 1 || rows[0][0] != "apple" {
		t.Errorf("%s: %v, %v", p.may, rows, err)
	}
	if _, err := session.Query(p.mayNot); err == nil {
		t.Errorf("it may do %s", p.mayNot)
	}
	if strings.HasSuffix(role, "-brief") {
		testwait.Eventually(t, func() error {
			if slices.Contains(p.listed(t), a.Username) {
				return errors.New("the account has not expired")
			}
			return nil
		})
	} else {
		k.Must(t, "write", "sys/leases/revoke", map[string]string{"lease_id": a.Lease})
	}
	if _, err := session.Query(p.may); err == nil {
		t.Errorf("a session of %s goes on after the end of its lease", role)
	}
	if _, err := p.server.Query(a.Username, a.Password, p.may); err == nil {
		t.Errorf("%s logs in after the end of its lease", role)
	}
	if slices.Contains(p.listed(t), a.Username) {
		t.Errorf("the account of %s is there after the end of its lease", role)
	}
}

func (p *product) listed(t *testing.T) (names []string) {
	t.Helper()
	rows, err := p.server.Query(p.server.User, p.server.Password, p.accounts)
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range rows {
		if !strings.HasPrefix(row[0], "pg_") && !strings.Contains(row[0], "-kept-") { // these are of others
			names = append(names, row[0])
		}
	}
	slices.Sort(names)
	return names
}
