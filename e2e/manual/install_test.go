//go:build accept && linux

package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// The clone is deleted before the example runs, so the binary can read nothing from it.
func TestInstalledBinaryRunsTheFirstExample(t *testing.T) {
	testsize.FullOnly(t, "it builds the binary twice")
	for name, install := range map[string]string{
		"go install": `GOBIN="$1/usr/bin" go install ./cmd/conclave`,
		"package":    `make package; dpkg-deb --extract dist/conclave_*.deb "$1"`,
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			c := exec.CommandContext(t.Context(), "bash", "-ec", `git clone -q "file://$0" clone; (cd clone; `+install+`); rm -rf clone`, harness.Root(), root)
			c.Dir = t.TempDir()
			if out, err := c.CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			s := newShell(t)
			s.env = append(s.env, "PATH="+filepath.Join(root, "usr", "bin")+":"+os.Getenv("PATH"))
			followReadme(t, s)
		})
	}
}
