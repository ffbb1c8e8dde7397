//go:build linux

package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
)

// The commands of each page that names no test of its own work in order on a new cluster, and print
// what the page shows.
func TestManual(t *testing.T) {
	t.Parallel()
	for _, page := range testguide.Pages(t) {
		if page.TestedBy() == "" && len(testguide.Scripts(page.Text)) > 0 {
			name := strings.TrimPrefix(page.Path, "docs/")
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				runGuide(t, name, "")
			})
		}
	}
}

// runGuide runs the blocks of shell commands in a document, and what a script says of their output.
// What is different here, such as an address, is replaced: old, new and so on. The page's script in
// testdata/manual, if there is one, first creates what the page assumes to exist.
func runGuide(t *testing.T, document, outcome string, here ...string) {
	text, err := os.ReadFile("../../docs/" + document)
	if err != nil {
		t.Fatal(err)
	}
	var steps strings.Builder
	if fixture, err := os.ReadFile("testdata/manual/" + strings.TrimSuffix(document, ".md") + ".sh"); err == nil {
		steps.Write(fixture)
	}
	for _, commands := range testguide.Scripts(string(text)) {
		steps.WriteString(strings.NewReplacer(here...).Replace(commands))
	}
	for _, p := range []struct{ program, pkg string }{{"openssl", "openssl"}, {"curl", "curl"}, {"oathtool", "oathtool"}, {"psql", "postgresql"}} {
		if _, err := exec.LookPath(p.program); err != nil && strings.Contains(steps.String(), p.program+" ") {
			t.Skipf("needs %s (Debian package %s)", p.program, p.pkg)
		}
	}
	script := filepath.Join(t.TempDir(), "guide.txtar")
	if err := os.WriteFile(script, []byte("exec bash -euo pipefail -c $STEPS\n"+outcome), 0o600); err != nil {
		t.Fatal(err)
	}
	cluster := clienttest.Start(t, 1)
	testscript.Run(t, testscript.Params{
		Files: []string{script}, RequireExplicitExec: true,
		Setup: func(e *testscript.Env) error {
			e.Setenv("STEPS", steps.String())
			e.Setenv("DATA_DIR", filepath.Join(cluster.Dir, "n1"))
			e.Setenv("VAULT_ADDR", cluster.Vault[0])
			e.Setenv("VAULT_CACERT", filepath.Join(e.WorkDir, "ca.crt"))
			return errors.Join(operatorHome(e, cluster), os.WriteFile(e.Getenv("VAULT_CACERT"), cluster.Config.CA, 0o600))
		},
	})
}
