//go:build accept && linux

package clients

import (
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// TestEverydayClients runs the flows of Vault's command line, Vault Agent and vault-client-go.
func TestEverydayClients(t *testing.T) {
	t.Parallel()
	harness.VaultProgram(t)
	all := []program{
		{name: "vault kv", flows: []string{"vault/kv"}},
		{name: "vault policy, token, auth", flows: []string{"vault/access"}},
		{name: "vault secrets, path-help", flows: []string{"vault/mounts"}},
		{name: "vault write with rejected settings", flows: []string{"vault/rejections"}},
		{name: "Vault Agent with templates and exec", flows: []string{"vault/agent"}},
		{name: "vault pki health-check, Vault Agent with certificates", flows: []string{"vault/certificates"}},
		{name: "vault-client-go", flows: goTest(build(t, "generated", ""))},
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
