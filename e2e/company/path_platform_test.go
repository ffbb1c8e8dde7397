//go:build accept && linux

package company

import (
	"os"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
)

func TestPlatformPath(t *testing.T) {
	t.Parallel()
	c := company.Start(t)
	c.Alice.Run("team", "create", "web", "--admin", "lead")
	c.Lead.Run("team", "add", "web", "developer", "--role", "developer", "--env", "dev,staging,prod")
	c.Lead.Run("env", "init", "web/orders")
	memory, err := os.MkdirTemp("/dev/shm", "path")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(memory) })

	c.Follow("Platform engineer", map[string]company.Page{
		"reference/apps.md": {
			Reader: c.Lead,
			Others: map[string]*company.User{"conclave auth enable": c.Alice},
			// The company has payments/billing already. In web, the lead has only the admin role.
			Replace: []string{"payments", "web", "billing", "invoices"},
			After: func(string) {
				const config = "secret/web/invoices/prod/config"
				contains(t, c.Lead.Run("access", "who", config), "app.web.invoices.prod")
				c.Server.Denied("kv", "get", config)
				c.Developer.Denied("app", "credential", "web/invoices", "--env", "prod", "--out", "token")
			},
		},
		"deliver/rollouts.md": {Skip: "e2e/rollouts runs its commands with real servers"},
		"deliver/run.md": {
			Reader:  c.Developer,
			Replace: []string{"/dev/shm/app", memory + "/dev/shm/app"},
			Before:  "mkdir -p " + memory + "/dev/shm",
			After: func(output string) {
				// The page shows each output in a comment.
				for _, block := range testguide.Blocks(testguide.Document(t, "deliver/run.md"), "sh") {
					_, shown, _ := strings.Cut(block, "\n# ")
					contains(t, strings.ReplaceAll(output, memory, ""), shown)
				}
			},
		},
	})
}
