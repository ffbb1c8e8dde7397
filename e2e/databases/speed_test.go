//go:build accept && linux

package databases

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsize"
)

// creation is what all three have the server do.
const creation = `CREATE ROLE "{{name}}" WITH LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'`

const revocation = `DROP ROLE IF EXISTS "{{name}}"`

// TestCredentialSpeed opens accounts and removes them again.
func TestCredentialSpeed(t *testing.T) {
	testsize.FullOnly(t, "it is a measurement")
	harness.VaultProgram(t)
	const clients, duration = 16, 30 * time.Second
	pg := dbtest.PostgreSQL(t, dbtest.With("max_connections=200"))
	settings := map[string]any{
		"plugin_name": "postgresql-database-plugin", "allowed_roles": "*", "username": pg.User, "password": pg.Password, "max_open_connections": clients,
		"connection_url": fmt.Sprintf("postgresql://{{username}}:{{password}}@%s/postgres?sslmode=disable", pg.Address()),
	}
	role := map[string]any{"db_name": "pg", "creation_statements": creation, "revocation_statements": revocation, "default_ttl": "1h"}

	c := harness.Start(t, harness.Options{Nodes: 1, Build: harness.Profiled()})
	ours := c.Client()
	for _, set := range []struct {
		path  string
		input any
	}{{"sys/mounts/database", map[string]string{"type": "database"}}, {"database/config/pg", settings}, {"database/roles/app", role}} {
		if _, err := ours.Call(t.Context(), "write", set.path, set.input); err != nil {
			t.Fatal(err)
		}
	}
	use := func(ctx context.Context, _ int) error {
		lease, err := ours.Lease(ctx, "read", "database/creds/app", nil)
		if err != nil {
			return err
		}
		return lease.Revoke(ctx)
	}
	conclave := load.Measure(t, []int{c.Nodes[0].PID()}, clients, duration, use)
	c.Profile(t, "credentials", func() { load.Measure(t, nil, clients, 6*time.Second, use) })

	plain := plainAccounts(t, pg, clients, duration)
	vault := vaultAccounts(t, clients, duration, settings, role)
	harness.Figure(t, "16 clients create and revoke PostgreSQL accounts for 30 s: through one node, with plain statements, and through Vault 2.0.1",
		"60 % of plain statements, and a third of Vault's CPU",
		"%.0f accounts/s, %.0f %% of plain statements (%.0f/s); Vault %.0f/s; server CPU %.0f us, %.2f of Vault's",
		conclave.PerSecond, 100*conclave.PerSecond/plain.PerSecond, plain.PerSecond, vault.PerSecond, conclave.CPU, conclave.CPU/vault.CPU)
}

func plainAccounts(t *testing.T, pg *dbtest.Server, clients int, duration time.Duration) load.Measurement {
	config, err := pgxpool.ParseConfig(pg.URL(pg.User, pg.Password, "postgres"))
	if err != nil {
		t.Fatal(err)
	}
	config.MaxConns = int32(clients)
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	next := make([]int, clients)
	return load.Measure(t, nil, clients, duration, func(ctx context.Context, worker int) error {
		next[worker]++
		fill := strings.NewReplacer("{{name}}", fmt.Sprintf("plain-%d-%d", worker, next[worker]), "{{password}}", "a-password-of-some-length", "{{expiration}}", "2100-01-01")
		for _, statement := range []string{creation, revocation} {
			if _, err := pool.Exec(ctx, fill.Replace(statement)); err != nil {
				return err
			}
		}
		return nil
	})
}

func vaultAccounts(t *testing.T, clients int, duration time.Duration, settings, role map[string]any) load.Measurement {
	v := harness.StartVault(t, 1)
	for _, set := range []struct {
		path  string
		input any
	}{{"sys/mounts/database", map[string]string{"type": "database"}}, {"database/config/pg", settings}, {"database/roles/app", role}} {
		if err := v.Call("POST", set.path, set.input, nil); err != nil {
			t.Fatal(err)
		}
	}
	return load.Measure(t, v.PIDs, clients, duration, func(context.Context, int) error {
		var lease struct {
			ID string `json:"lease_id"`
		}
		if err := v.Call("GET", "database/creds/app", nil, &lease); err != nil {
			return err
		}
		return v.Call("PUT", "sys/leases/revoke", map[string]any{"lease_id": lease.ID, "sync": true}, nil)
	})
}
