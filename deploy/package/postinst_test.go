package package_test

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testfile"
)

// When the directory for archives was that of another machine, which lets nobody change its owner,
// or when the service did not start, the upgrade of all packages of the machine was broken off.
func TestPostinstNeverFailsAnUpgrade(t *testing.T) {
	t.Parallel()
	for _, fails := range []string{"chown", "systemctl", "conclave"} {
		commands := t.TempDir() // the script finds no others, and these do nothing
		for _, name := range []string{"getent", "useradd", "install", "chown", "stat", "systemctl", "sed", "tail", "cat", "conclave"} {
			code := "0"
			if name == fails {
				code = "1"
			}
			if name == "systemctl" && fails == name {
				code = `$([ "$1" = is-active ] && echo 0 || echo 1)`
			}
			if err := testfile.Write(filepath.Join(commands, name), []byte("#!/bin/sh\nexit "+code+"\n"), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		script := exec.Command("/bin/sh", "postinst", "configure")
		script.Env = []string{"PATH=" + commands}
		if out, err := script.CombinedOutput(); err != nil {
			t.Errorf("when %s fails: %v\n%s", fails, err, out)
		}
	}
}
