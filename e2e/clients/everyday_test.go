//go:build accept && linux

package clients

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsize"
)

// TestEverydayClients runs the flows of Vault's command line, Vault Agent and vault-client-go. A
// full run has those of all other clients, too.
func TestEverydayClients(t *testing.T) {
	if version, _ := exec.Command("vault", "version").Output(); !strings.Contains(string(version), "v2.0.1") {
		harness.NeedsCI(t, "this needs Vault 2.0.1 in the path; conda-forge has it: micromamba create -y -p DIR -c conda-forge vault=2.0.1")
	}
	all := []program{
		{name: "vault kv", flows: []string{"vault/kv"}},
		{name: "vault policy, token, auth", flows: []string{"vault/access"}},
		{name: "vault secrets, path-help", flows: []string{"vault/mounts"}},
		{name: "Vault Agent with templates and exec", flows: []string{"vault/agent"}},
		{name: "vault-client-go", flows: goTest(build(t, "generated", ""))},
	}
	if !testsize.Short() {
		all = append(all, programs(t)...)
	}
	env := environment(t, harness.Start(t, harness.Options{Nodes: testsize.Rounds(3, 1)}))
	passed := flows(t, all, env)
	var names []string
	for _, p := range all {
		names = append(names, p.name)
	}
	if !t.Failed() {
		harness.Report(t, "these clients pass their flows unchanged", "%d steps pass, by %s", passed, strings.Join(names, " | "))
	}
}
