package contract

import (
	"os/exec"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/upgradesteps"
)

const repository = "../.."

// releasedSource returns a directory with files of the newest release.
func releasedSource(t *testing.T, paths ...string) string {
	t.Helper()
	testsize.Heavy(t)
	commit, dir := upgradesteps.Release(t), t.TempDir()
	if exec.Command("git", "cat-file", "-e", commit+"^{commit}").Run() != nil {
		t.Skipf("needs commit %s (git fetch --unshallow)", commit)
	}
	unpack := exec.Command("bash", append([]string{"-o", "pipefail", "-c", `git archive "$@" | tar -x -C "$0"`, dir, commit}, paths...)...)
	unpack.Dir = repository
	if out, err := unpack.CombinedOutput(); err != nil {
		t.Fatalf("the files of %s: %v\n%s", commit, err, out)
	}
	return dir
}

// change is a name that a program can no longer use as before.
type change struct{ name, description string }

func requireSteps(t *testing.T, changes []change) {
	t.Helper()
	for _, c := range changes {
		if !upgradesteps.Names(t, c.name) {
			t.Errorf("%s\n\tRestore it, or name `%s` in an upgrade step of the changelog.", c.description, c.name)
		}
	}
}

func namesOf(changes []change) (names []string) {
	for _, c := range changes {
		names = append(names, c.name)
	}
	return names
}
