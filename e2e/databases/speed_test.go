//go:build accept && linux

package databases

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

const creation = `CREATE ROLE "{{name}}" WITH LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'`

const revocation = `DROP ROLE IF EXISTS "{{name}}"`

// TestCredentialSpeed follows docs/reference/performance.md#postgresql-accounts.
func TestCredentialSpeed(t *testing.T) {
	testsize.Bench(t)
	harness.VaultProgram(t)
	const clients = 16
	pg := dbtest.PostgreSQL(t, dbtest.With("max_connections=200"))
	pg.Exec("CREATE TABLE orders(id int)")
	c, v := harness.Start(t, harness.Options{Nodes: 1, Build: harness.Profiled()}), harness.StartVault(t, 1)
	ours, vault := c.HTTP(c.Nodes[0]), harness.Caller{URL: v.Address, Token: v.Token, HTTP: harness.HTTPS(t, v.CA)}
	const tables = "SELECT ON ALL TABLES IN SCHEMA public"
	var figures []string
	for i, x := range []struct{ name, address, creation, revocation string }{
		{"loopback", pg.Address(), creation, revocation},
		{"10 ms", harness.Delayed(t, pg.Address(), 10*time.Millisecond), creation, revocation},
		{"loopback with table grants", pg.Address(), creation + `; GRANT ` + tables + ` TO "{{name}}"`, `REVOKE ` + tables + ` FROM "{{name}}"; ` + revocation},
	} {
		mount := fmt.Sprint("database", i)
		way := func(server harness.Caller, pids ...int) load.Way {
			server.Must(t, "write", "sys/mounts/"+mount, map[string]string{"type": "database"})
			server.Must(t, "write", mount+"/config/pg", map[string]any{
				"plugin_name": "postgresql-database-plugin", "allowed_roles": "*", "username": pg.User, "password": pg.Password, "max_open_connections": clients,
				"connection_url": fmt.Sprintf("postgresql://{{username}}:{{password}}@%s/postgres?sslmode=disable", x.address),
			})
			server.Must(t, "write", mount+"/roles/app", map[string]any{"db_name": "pg", "creation_statements": x.creation, "revocation_statements": x.revocation, "default_ttl": "1h"})
			return load.Way{PIDs: pids, Workers: clients, Call: func(ctx context.Context, _ int) error {
				r, err := server.Try(ctx, "read", mount+"/creds/app", nil)
				if err == nil {
					_, err = server.Try(ctx, "write", "sys/leases/revoke", map[string]any{"lease_id": r.LeaseID, "sync": true})
				}
				return err
			}}
		}
		conclave := way(ours, c.Nodes[0].PID())
		m := load.InTurns(t, 5, 1500*time.Millisecond, conclave, way(vault, v.PIDs...))
		c.Profile(t, mount, func() { load.Measure(t, nil, clients, 6*time.Second, conclave.Call) })
		figures = append(figures, fmt.Sprintf("%s %.2f (%.0f against %.0f, with %.2f of its CPU time)", x.name, m[0].PerSecond/m[1].PerSecond, m[0].PerSecond, m[1].PerSecond, m[0].CPU/m[1].CPU))
	}
	if left, err := pg.Query(pg.User, pg.Password, "SELECT 1 FROM pg_roles WHERE rolname LIKE 'v-%'"); err != nil || len(left) > 0 {
		t.Errorf("%d accounts are left: %v", len(left), err)
	}
	harness.Figure(t, "16 HTTP clients create and revoke PostgreSQL accounts through one node and through Vault 2.0.1; medians of five alternating turns of 1.5 s",
		"at least 1.1 on loopback, 3.3 at 10 ms, and 1 with table grants", "accounts per second against Vault: %s", strings.Join(figures, "; "))
}
