//go:build accept && linux

// Package shortlived tests variables whose credentials are issued for each program.
package shortlived

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
)

// team is the team web, which uses short-lived credentials for its service orders. Lead is its
// admin, and Developer a developer in dev.
type team struct {
	*company.Company
	t *testing.T
	// server is enrolled as the app in prod.
	server *company.User
	pg     *dbtest.Server
}

func startTeam(t *testing.T) *team {
	t.Helper()
	w := &team{Company: company.Start(t), t: t}
	w.Alice.Run("team", "create", "web", "--env", "dev,prod", "--admin", "userpass:lead", "--short-lived")
	w.Lead.Run("team", "add", "web", "userpass:developer", "--role", "developer", "--env", "dev")
	w.server = w.NewUser("orders")
	for _, environment := range []string{"dev", "prod"} {
		w.Lead.Run("app", "create", "web/orders", "--env", environment, "--identity", "cert", "--out", filepath.Join(w.server.Home, environment+".token"))
	}
	w.server.Run("enroll", "--token-file", "prod.token")
	return w
}

// orders returns the arguments of a command for the service.
func orders(environment, command string, more ...string) []string {
	return slices.Concat(strings.Fields(command), []string{"--app", "web/orders", "-e", environment}, more)
}

// addDatabaseRole creates database/roles/NAME. The first call starts PostgreSQL.
func (w *team) addDatabaseRole(name string, settings ...string) {
	w.t.Helper()
	if w.pg == nil {
		w.pg = dbtest.PostgreSQL(w.t)
		w.Alice.Run("mount", "enable", "database", "--type", "database")
		w.Alice.Input(w.pg.Password).Run("write", "database/config/shop", "plugin_name=postgresql-database-plugin", "allowed_roles=*", "owner=web", "environment=prod",
			"connection_url=postgresql://{{username}}:{{password}}@"+w.pg.Address()+"/postgres?sslmode=disable", "username="+w.pg.User, "password=-")
	}
	w.Alice.Run(append([]string{
		"write", "database/roles/" + name, "db_name=shop",
		`creation_statements=CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'`,
	}, settings...)...)
}

// accounts returns the issued accounts that PostgreSQL has.
func (w *team) accounts() []string {
	w.t.Helper()
	rows, err := w.pg.Query(w.pg.User, w.pg.Password, "SELECT rolname FROM pg_roles WHERE rolname LIKE 'v-%' ORDER BY 1")
	if err != nil {
		w.t.Fatal(err)
	}
	return slices.Concat(rows...)
}
