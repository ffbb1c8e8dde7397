//go:build linux

package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
)

// The page runs against stand-ins on the loopback interface.
func TestGuideOfSync(t *testing.T) {
	t.Parallel()
	amazon, microsoft, selfHosted := destinationtest.AWS(t), destinationtest.Azure(t), destinationtest.Infisical(t)
	if testsize.Short() { // --wait takes 30 seconds after each lost write
		amazon.Reliable()
		microsoft.Reliable()
		selfHosted.Reliable()
	}
	file := func(text string) string {
		name := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	t.Cleanup(func() { // the guide is a parallel subtest
		_, kept := amazon.Get("shop/db")
		inAzure, _ := microsoft.Get("db")
		inInfisical, _ := selfHosted.Get("/db/user")
		if kept || inAzure != "example" || inInfisical != "shop" {
			t.Errorf("kept in AWS: %v, in Azure: %q, in Infisical: %q", kept, inAzure, inInfisical)
		}
	})
	a, m, i := amazon.Settings, microsoft.Settings, selfHosted.Settings
	runGuide(t, "secrets/sync.md", "",
		"--store aws", "--store aws --allow-loopback --url "+a.Url, "$AWS_KEY_ID", a.ClientId, "aws-key.txt", file(a.Secret),
		"--store azure --url https://shop.vault.azure.net", "--store azure --allow-loopback --url "+m.Url+" --login-url "+m.Url+" --ca "+file(m.Ca),
		"$TENANT_ID", m.TenantId, "$APP_ID", m.ClientId, "azure-key.txt", file(m.Secret),
		"https://app.infisical.com", i.Url+" --allow-loopback", "$PROJECT_ID", i.ProjectId, "$IDENTITY_ID", i.ClientId, "infisical-key.txt", file(i.Secret),
		"--project-environment prod", "--project-environment "+i.ProjectEnvironment)
}
