//go:build accept && linux

package company

import (
	"encoding/json"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// record is the part of an audit record that these tests read.
type record struct {
	Node, Edge, Verb, Path, Decision string
	IdentityKind                     string `json:"identity_kind"`
	Policies                         []string
}

func awaitRecord(t *testing.T, c *company.Company, what string, matches func(record) bool) {
	t.Helper()
	testwait.Eventually(t, func() error {
		if !slices.ContainsFunc(c.Sink.Events(), func(event string) bool {
			var r record
			return json.Unmarshal([]byte(event), &r) == nil && matches(r)
		}) {
			return errors.New("the sink has no record of " + what)
		}
		return nil
	})
}

func contains(t *testing.T, output string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(output, text) {
			t.Errorf("%q is missing in:\n%s", text, output)
		}
	}
}

func TestCompanyIsSetUpForProduction(t *testing.T) {
	t.Parallel()
	c := company.Start(t)
	for _, n := range c.Cluster.Nodes {
		awaitRecord(t, c, n.ID, func(r record) bool { return r.Node == n.ID })
	}
	snapshots, err := filepath.Glob(filepath.Join(c.Backups, "conclave-*"))
	if err != nil || len(snapshots) == 0 {
		t.Fatalf("the schedule has saved no snapshot: %v", err)
	}
	c.Bob.Run("operator", "snapshot", "verify", snapshots[0])
	c.Alice.Run("evidence", "create", "--framework", "soc2", "--since", "1d", "--signer", "bob", "--out", "pack.zip")
	// The fixture has no bucket and no chat.
	if status := c.Bob.Run("operator", "status"); strings.Count(status, "Warning") != strings.Count(status, "snapshots stay in")+strings.Count(status, "no webhook receives") {
		t.Errorf("the status asks for more:\n%s", status)
	}

	for _, directory := range []string{company.Dev, company.Prod, company.Deploy} {
		c.Lead.Input("DIRECTORY="+directory).Run("import", "env", "-", directory+"/config")
	}
	for user, own := range map[*company.User]string{c.Developer: company.Dev, c.Server: company.Prod, c.CI: company.Deploy} {
		contains(t, user.Run("run", "--path", own+"/config", "--", "printenv", "DIRECTORY"), own)
		for _, other := range []string{company.Dev, company.Prod, company.Deploy} {
			if other != own {
				user.Denied("kv", "get", other+"/config")
			}
		}
	}
	c.Server.Denied("kv", "patch", company.Prod+"/config", "A=1")
	c.CI.Denied("kv", "put", company.Deploy+"/config", "A=1", "--yes")

	c.Alice.Run("rotation", "except", company.Prod+"/config", "--reason", "release freeze", "--until", "30d")
	if _, err := c.Alice.Try("approval", "approve", "--kind", "rotation", company.Prod+"/config", "--yes"); err == nil {
		t.Error("Alice approved her own request")
	}
	contains(t, c.Bob.Run("approval", "approve", "--kind", "rotation", company.Prod+"/config", "--yes"), "requested by alice", "approved by bob")
}
