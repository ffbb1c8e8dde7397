//go:build accept && linux

// Package rotators tests the rotation of credentials at their real issuers.
package rotators

import (
	"encoding/json"
	"path/filepath"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/e2e/harness/issuers"
)

// startScripts has the team's admin set up the app payments/rotator for some issuers, and starts
// its worker with the scripts in a directory.
func startScripts(t *testing.T, c *company.Company, dir string, all ...*issuers.Issuer) (*company.User, *company.Process) {
	t.Helper()
	worker := c.NewUser("rotator").With(issuers.Path(all...))
	token := filepath.Join(worker.Home, "token")
	c.Lead.Run("app", "create", "payments/rotator", "--env", "prod", "--identity", "cert", "--out", token)
	worker.Run("enroll", "--token-file", token)
	var environment []string
	for _, i := range all {
		environment = append(environment, i.Environment...)
	}
	if text, _ := json.Marshal(pairsOf(environment)); len(environment) > 0 {
		c.Lead.Input(string(text)).Run("kv", "put", "secret/payments/rotator/prod.scripts", "-", "--class", "variables", "--owner", "payments", "--env", "prod")
	}
	return worker, worker.Start("rotation", "serve", dir, "--app", "payments/rotator", "-e", "prod")
}
