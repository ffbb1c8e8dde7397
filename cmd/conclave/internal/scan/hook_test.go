//go:build unix

package scan

import (
	"os"
	"os/exec"
	"testing"
)

func TestHookWithThePreCommitFramework(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	shell := func(script string) {
		t.Helper()
		if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
	}
	change := func(f func(string) (string, error)) {
		t.Helper()
		hook, err := hookPath(".")
		if err == nil {
			_, err = f(hook)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	shell(`git init -q; touch a b; git add a; mkdir -p .git/hooks; cd .git/hooks; echo 'exit 1 # hook-impl' >pre-commit; chmod +x pre-commit`)
	change(installHook)
	shell(`cd .git/hooks; mv pre-commit pre-commit.legacy; cp pre-commit.before-conclave pre-commit`)
	change(installHook)
	shell(`cd .git/hooks; grep -v ^exec pre-commit.legacy >without-scan; PRE_COMMIT_RUNNING_LEGACY=1 sh ./without-scan`)
	change(removeHook)
	shell(`cd .git/hooks; test -e pre-commit; test ! -e pre-commit.legacy; test ! -e pre-commit.before-conclave`)

	for path, want := range map[string]bool{"a": true, "b": false} {
		if got, err := areStaged([]string{"a", path}); got != want || err != nil {
			t.Errorf("%s: %v, %v", path, got, err)
		}
	}
}
