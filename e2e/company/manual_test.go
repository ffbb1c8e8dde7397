//go:build accept && linux

package company

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
)

// everyday are the commands that both team policies allow for a secret.
func everyday(secret string) [][]string {
	return [][]string{
		{"kv", "put", secret, "PORT=3000", "--class", "variables"},
		{"kv", "patch", secret, "LOG_LEVEL=debug"},
		{"kv", "generate", secret, "SESSION_KEY"},
		{"kv", "generate", secret + "-cache", "password", "--class", "password"},
		{"kv", "history", secret},
		{"kv", "diff", secret},
		{"kv", "rollback", secret},
		{"kv", "delete", secret},
		{"kv", "undelete", secret},
		{"kv", "delete", secret, "--versions", "1"},
		{"kv", "get", secret},
		{"kv", "copy", secret, secret + "-copy"},
		{"kv", "move", secret + "-copy", secret + "-moved", "--yes"},
		{"kv", "metadata", "get", secret},
		{"kv", "readers", secret},
		{"kv", "list", "secret/payments"},
		{"read", strings.Replace(secret, "secret/", "secret/subkeys/", 1)},
	}
}

// management are the commands that only the lead's policy allows.
func management(secret string) [][]string {
	return [][]string{
		{"kv", "metadata", "put", secret, "--sensitivity", "high"},
		{"kv", "search", path.Dir(secret)},
		{"access", "who", secret},
		{"share", secret, "--with", "bob"},
		{"share", "delete", secret, "--with", "bob"},
	}
}

// The manual's policy lacked patch, undelete, subkeys, sharing and the views of access.
func TestTeamPolicies(t *testing.T) {
	t.Parallel()
	const dev, prod = company.Dev + "/config", company.Prod + "/config"
	c := company.Start(t)
	for user, commands := range map[*company.User][][]string{
		c.Developer: everyday(dev),
		c.Lead:      slices.Concat(everyday(prod), management(prod), [][]string{{"share", "list", "secret/payments"}, {"env", "check", "--service", "payments/billing", "--env", "prod"}}),
	} {
		for _, args := range commands {
			if _, err := user.Try(args...); err != nil {
				t.Error(err)
			}
		}
	}

	// The name of this team begins with that of the other, and its secret claims the other as
	// owner.
	const foreign = "secret/payments-eu/billing/dev/config"
	c.Alice.Run("kv", "put", foreign, "PORT=1", "--class", "variables", "--owner", "payments", "--env", "dev")
	for _, args := range slices.Concat(everyday(foreign), management(foreign)) {
		if slices.Contains(args, "list") {
			args = []string{"kv", "list", "secret/payments-eu"}
		} else if slices.Contains(args, "put") { // it asks a writer who cannot see what it removes
			args = append(slices.Clip(args), "--yes")
		}
		c.Lead.Denied(args...)
	}
	c.Lead.Denied("kv", "list", "secret")
	c.Lead.Denied("app", "create", "payments-eu/billing", "--env", "dev", "--identity", "cert", "--out", "eu.token")
	c.Lead.Denied("kv", "destroy", prod, "--versions", "1", "--yes")
	c.Lead.Denied("kv", "metadata", "purge", prod, "--yes")
	for _, args := range [][]string{{"inventory"}, {"kv", "search", "secret/payments"}} {
		if visible := c.Lead.Run(args...); strings.Contains(visible, "payments-eu") || !strings.Contains(visible, "billing/prod/config") {
			t.Errorf("%s shows the lead:\n%s", args, visible)
		}
	}

	// A copy keeps the label dev, so only its path protects it.
	const promoted = company.Prod + "/promoted"
	c.Lead.Run("kv", "copy", dev, promoted)
	for _, secret := range []string{prod, promoted} {
		c.Developer.Denied("kv", "get", secret)
		c.Developer.Denied("kv", "patch", secret, "A=1")
		c.Developer.Denied("kv", "delete", secret)
		c.Developer.Denied("kv", "undelete", secret, "--versions", "1")
	}
	c.Developer.Denied("kv", "put", company.Prod+"/new", "A=1", "--class", "variables", "--env", "dev")
	c.Developer.Denied("app", "credential", "payments/billing", "--env", "prod", "--out", "prod.token")
	for _, args := range management(dev) {
		c.Developer.Denied(args...)
	}
}

var runCommand = regexp.MustCompile(`conclave (run .*)`)

// The manual's jobs lacked --on-change ignore, so a changed secret restarted the deployment.
func TestCIJobsDeployOnce(t *testing.T) {
	t.Parallel()
	c := company.Start(t)
	c.Alice.Run("auth", "enable", "jwt", "--path", "gitlab")
	c.Alice.Run("write", "auth/gitlab/config", "oidc_discovery_url="+c.GitHub.URL, "allow_loopback=true")
	examples := []string{
		c.Lead.Run("app", "show", "deploy", "--snippet"),
		c.Lead.Run("app", "create", "payments/shop", "--env", "prod", "--identity", "gitlab", "--subject", "acme/shop"),
	}
	for _, page := range testguide.Pages(t) {
		examples = append(examples, testguide.Blocks(page.Text, "yaml")...)
	}
	const config = company.Deploy + "/config"
	c.Lead.Input("RELEASE=1").Run("import", "env", "-", config)
	c.CI.WriteFile("deploy.sh", "#!/bin/sh\necho \"deploying $RELEASE\"\nexec tail -f /dev/null\n")

	jobs := map[*company.Process]string{}
	for _, found := range runCommand.FindAllStringSubmatch(strings.Join(examples, "\n"), -1) {
		args := strings.Fields(found[1])
		if i := slices.Index(args, "--path"); i >= 0 {
			args = slices.Delete(args, i, i+2)
		}
		args = slices.Insert(args, 1, "--path", config)
		jobs[c.CI.Start(args...)] = found[0]
	}
	if len(jobs) < 3 {
		t.Fatalf("found only these jobs: %v", jobs)
	}
	for job := range jobs {
		job.Await("deploying 1")
	}
	c.Lead.Run("kv", "patch", config, "RELEASE=2")
	for job, command := range jobs {
		job.Await("keeps its current values", "deploying 2")
		if strings.Contains(job.Output(), "deploying 2") {
			t.Errorf("%q deployed twice", command)
		}
	}
}
