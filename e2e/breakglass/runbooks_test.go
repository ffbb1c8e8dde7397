//go:build accept && linux

package breakglass

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
)

// shell runs commands in the folder of the cluster.
func (s *site) shell(commands ...string) string {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), 3*time.Minute)
	defer cancel()
	c := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", strings.Join(commands, "\n"))
	c.Dir, c.WaitDelay, c.Env = s.Dir, time.Second, s.Environment()
	out, err := c.CombinedOutput()
	if err != nil {
		s.Fatalf("%v\n%s", err, out)
	}
	return string(out)
}

func (s *site) holder(folder string) (as client.Config) {
	as.Certificate, as.Key = client.PEM(s.shell("cat "+folder+"/client.crt")), client.PEM(s.shell("cat "+folder+"/client.key"))
	return as
}

func TestProcedure(t *testing.T) {
	t.Parallel()
	s := newSite(t, harness.Options{Build: faults}) // for the allowance of its drill
	output := s.shell(testguide.Scripts(document(t, "docs/govern/break-glass.md"))...)
	if t.Log(output); !strings.Contains(output, "exit code 2") {
		t.Error("status --wait succeeds although a secret is left to replace")
	}
	s.refuses(s.holder("runner"))
	s.hasVersion("ci/deploy", 4) // by two orders, and after the emergency access
}

// incidents bring about what a runbook is for, have it typed, and check the outcome.
var incidents = map[string]func(s *site, follow func()){
	"A secret has leaked": func(s *site, follow func()) {
		follow()
		s.hasVersion("ci/0", 2)
	},
	"An operator's key is lost": func(s *site, follow func()) {
		follow()
		s.refuses(s.holder("carol"))
		if now, err := s.orders.Readiness(s.Context()); err != nil || len(now.Unable) > 0 {
			s.Errorf("%v cannot approve; %v", now.GetUnable(), err)
		}
	},
	"A root token has leaked": func(s *site, follow func()) {
		s.ok(os.WriteFile(filepath.Join(s.Dir, "leaked-token"), []byte(s.RootToken), 0o600))
		follow()
		s.refuses(client.Config{Token: s.RootToken})
		s.hasVersion("ci/0", 2)
	},
	"A disk is stolen": func(s *site, follow func()) {
		s.Nodes[2].Kill()
		follow()
		s.Nodes[2].Start()
		s.servesNothing(s.Nodes[2])
	},
	"A node is compromised": func(s *site, follow func()) {
		s.ok(os.Mkdir(filepath.Join(s.Dir, "shares"), 0o700))
		for i, share := range s.Shares {
			s.ok(os.WriteFile(filepath.Join(s.Dir, "shares", fmt.Sprint("share-", i+1)), []byte(share+"\n"), 0o600))
		}
		old := s.holder("bob")
		s.Nodes[2].Kill()
		follow()
		s.refuses(old)
		if now := s.shell("conclave --context bob breakglass setup"); strings.Contains(now, "UNABLE TO APPROVE") {
			s.Error(now)
		}
	},
	"A CI system is compromised": func(s *site, follow func()) {
		s.call("write", "sys/auth/approle", fields{"type": "approle"})
		s.call("write", "auth/approle/role/ci", fields{"role_id": "runner", "token_policies": "ci"})
		proof := func() fields {
			return fields{"role_id": "runner", "secret_id": s.call("write", "auth/approle/role/ci/secret-id", fields{})["secret_id"]}
		}
		stolen := proof()
		token := s.call("write", "auth/approle/login", stolen)["client_token"].(string)
		follow()
		s.refuses(client.Config{Token: token})
		if _, err := s.operator.Call(s.Context(), "write", "auth/approle/login", stolen); !isRefusal(err) {
			s.Errorf("the stolen secret id: %v", err)
		}
		s.call("write", "auth/approle/login", proof())
		s.hasVersion("ci/0", 2)
	},
}

func TestRunbooks(t *testing.T) {
	t.Parallel()
	prepare := testguide.Scripts(document(t, "docs/govern/break-glass.md"))[0]
	for _, section := range strings.Split(document(t, "docs/govern/incident-response.md"), "\n## ")[1:] {
		title, _, _ := strings.Cut(section, "\n")
		if incidents[title] == nil {
			t.Fatalf("nothing brings about %q", title)
		}
		t.Run(title, func(t *testing.T) {
			s := newSite(t, harness.Options{}).withCI()
			s.shell(prepare)
			incidents[title](s, func() { s.shell(testguide.Scripts(section)...) })
		})
	}
}
