//go:build accept && linux

package databases

import (
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

const concurrentRequests = 200

// The administrator of these tests is no superuser.
const admin, adminPassword = "conclave", "first-Password-1"

// documentedPostgreSQL has the statements of Vault's documentation. The cluster connects to via.
func documentedPostgreSQL(name string, server, via *dbtest.Server) product {
	server.Exec(fmt.Sprintf("CREATE ROLE %s LOGIN CREATEROLE PASSWORD '%s'", admin, adminPassword))
	for i := range 10 {
		server.Exec(fmt.Sprintf("CREATE TABLE fruit%d AS SELECT 'apple' AS name; ALTER TABLE fruit%[1]d OWNER TO %s", i, admin))
	}
	return product{
		name: name, server: server, may: "SELECT name FROM fruit9", accounts: "SELECT rolname FROM pg_roles",
		config: map[string]any{
			"plugin_name": "postgresql-database-plugin", "connection_url": "postgresql://{{username}}:{{password}}@" + via.Address() + "/postgres",
			"username": admin, "password": adminPassword,
		},
		creation: `CREATE ROLE "{{name}}" WITH LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'; GRANT SELECT ON ALL TABLES IN SCHEMA public TO "{{name}}";`,
	}
}

func documentedMySQL(name string, server *dbtest.Server, connectionAdmin string) product {
	server.Exec("CREATE TABLE test.fruit AS SELECT 'apple' AS name", fmt.Sprintf("CREATE USER %s IDENTIFIED BY '%s'", admin, adminPassword),
		fmt.Sprintf("GRANT SELECT, CREATE USER, PROCESS, %s ON *.* TO %s WITH GRANT OPTION", connectionAdmin, admin))
	return product{
		name: name, server: server, may: "SELECT name FROM test.fruit", accounts: "SELECT user FROM mysql.user",
		config: map[string]any{
			"plugin_name": "mysql-database-plugin", "connection_url": "{{username}}:{{password}}@tcp(" + server.Address() + ")/",
			"username": admin, "password": adminPassword,
		},
		creation: "CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}';GRANT SELECT ON *.* TO '{{name}}'@'%';",
	}
}

// One request in five failed with "tuple concurrently updated" when ten arrived together.
func TestConcurrentRequests(t *testing.T) {
	t.Parallel()
	pg := dbtest.PostgreSQL(t)
	requestTogether(t, documentedPostgreSQL("postgresql", pg, pg), documentedMySQL("mariadb", dbtest.MariaDB(t), "CONNECTION ADMIN"))
}

func TestConcurrentRequestsOnOtherServers(t *testing.T) {
	testsize.FullOnly(t, "it needs servers that CI does not install")
	testsize.Alone(t)
	newest, pooled := dbtest.NewestPostgreSQL(t), dbtest.PostgreSQL(t)
	requestTogether(t, documentedPostgreSQL("postgresql", newest, newest), documentedMySQL("mysql", dbtest.MySQL(t), "CONNECTION_ADMIN"),
		documentedPostgreSQL("pgbouncer", pooled, dbtest.PgBouncer(t, pooled)))
}

func requestTogether(t *testing.T, all ...product) {
	k := harness.Start(t, harness.Options{Profile: harness.Production, Nodes: 1}).GRPC()
	k.Must(t, "write", "sys/mounts/database", map[string]string{"type": "database"})
	for _, p := range all {
		t.Run(p.name, func(t *testing.T) {
			p.configure(t, k)
			before := p.listed(t)
			accounts := make([]account, concurrentRequests)
			var requests sync.WaitGroup
			for i := range accounts {
				requests.Go(func() {
					var err error
					if accounts[i], err = credentials(t.Context(), k, "database/creds/"+p.name); err != nil {
						t.Error(err)
					}
				})
			}
			if requests.Wait(); t.Failed() {
				return
			}
			if made := len(p.listed(t)) - len(before); made != concurrentRequests {
				t.Errorf("the server has %d new accounts", made)
			}
			sessions := map[account]*dbtest.Session{}
			for i := 0; i < len(accounts); i += 20 {
				session, err := p.server.Login(accounts[i].Username, accounts[i].Password)
				if err == nil {
					_, err = session.Query(p.may)
				}
				if err != nil {
					t.Fatal(err)
				}
				sessions[accounts[i]] = session
			}
			for _, a := range accounts {
				k.Must(t, "write", "sys/leases/revoke", map[string]string{"lease_id": a.Lease})
			}
			if after := p.listed(t); !slices.Equal(before, after) {
				t.Errorf("%d accounts are left", len(after)-len(before))
			}
			for a, session := range sessions {
				_, login := p.server.Login(a.Username, a.Password)
				if _, open := session.Query(p.may); login == nil || open == nil {
					t.Errorf("after the revocation, a login returns %v and an open session %v", login, open)
				}
			}
		})
	}
}
