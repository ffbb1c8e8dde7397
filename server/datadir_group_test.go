//go:build linux

package server

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// A volume that was restored into another OpenShift namespace keeps its owner, and was rejected.
func TestDataDirectoryOfAFormerUser(t *testing.T) {
	t.Parallel()
	const variable, formerUser, fsGroup = "CONCLAVE_TEST_DATA_DIR", 61001, 61002
	if dir := os.Getenv(variable); dir != "" { // groups belong to a process, so this is a child
		if _, err := openDir(dir); err != nil {
			t.Fatal(err)
		}
		return
	}
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	dir := t.TempDir()
	if err := errors.Join(os.Chown(dir, formerUser, fsGroup), os.Chmod(dir, fs.ModeSetgid|0o770)); err != nil {
		t.Fatal(err)
	}
	for group, want := range map[uint32]string{fsGroup: "PASS", fsGroup + 1: "not owned"} {
		x := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		x.Env, x.SysProcAttr = append(os.Environ(), variable+"="+dir), &syscall.SysProcAttr{Credential: &syscall.Credential{Groups: []uint32{group}}}
		if out, _ := x.CombinedOutput(); !strings.Contains(string(out), want) {
			t.Errorf("in the group %d: %s", group, out)
		}
	}
}
