//go:build accept && linux

package compat

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// program is programScript under "conclave run".
type program struct {
	*company.Process
	t   *testing.T
	dir string
}

// programScript records each start, and fails if POOL is abc. Otherwise, it logs in to the database
// until it gets SIGTERM and is not busy. Its arguments are its directory and psql.
const programScript = `cd "$0"
echo "$$ $POOL $DATABASE_URL $REPORTS_URL" >>starts
test "$POOL" != abc || exit 1
trap 'state=stopping' TERM
while test "$state" != stopping || test -e busy; do
	"$1" "$DATABASE_URL" -XAtc "SELECT 'accepted'" >>logins 2>&1
	sleep 0.5
done`

func (s *shop) start(as *company.User, flags ...string) *program {
	psql, err := exec.LookPath("psql")
	if found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/psql"); len(found) > 0 { // without Debian's slow wrapper
		psql, err = found[0], nil
	}
	if err != nil {
		s.t.Skip("needs psql (Debian package postgresql)")
	}
	p := &program{t: s.t, dir: s.t.TempDir()}
	p.Process = as.Start(shopArgs("run --jitter 0s --signal-program-only", append(flags, "--", "sh", "-c", programScript, p.dir, psql)...)...)
	return p
}

// starts returns the process ID and the variables of each start.
func (p *program) starts() []string { return p.lines("starts") }

func (p *program) lines(file string) []string {
	text, _ := os.ReadFile(filepath.Join(p.dir, file)) // it may not have started yet
	return slices.Collect(strings.Lines(string(text)))
}

func (p *program) hasStartedWith(values string) bool {
	starts := p.starts()
	return len(starts) > 0 && strings.HasSuffix(starts[len(starts)-1], " "+values+"\n")
}

// checkLogins waits for the next login, and requires that all have succeeded.
func (p *program) checkLogins() {
	p.t.Helper()
	before := len(p.lines("logins"))
	testwait.Eventually(p.t, func() error {
		if len(p.lines("logins")) == before {
			return fmt.Errorf("a program does not log in:\n%s", p.Output())
		}
		return nil
	})
	if failed := slices.DeleteFunc(p.lines("logins"), func(line string) bool { return line == "accepted\n" }); len(failed) > 0 {
		p.t.Errorf("logins have failed:\n%s%s", strings.Join(failed, ""), p.Output())
	}
}

// keepBusy waits until the program runs, and makes it ignore SIGTERM until release is called.
func (p *program) keepBusy() (release func()) {
	p.t.Helper()
	file := filepath.Join(p.dir, "busy")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		p.t.Fatal(err)
	}
	release = func() {
		if err := os.Remove(file); err != nil && !errors.Is(err, os.ErrNotExist) {
			p.t.Error(err)
		}
	}
	p.t.Cleanup(release)
	p.checkLogins()
	return release
}
