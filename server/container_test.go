//go:build linux

package server

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Kubernetes gives an fsGroup access to a volume at each mount, and the node refused to start.
func TestDataDirectoryAfterFSGroup(t *testing.T) {
	t.Parallel()
	dir, outside := t.TempDir(), filepath.Join(t.TempDir(), "outside")
	raft, file := filepath.Join(dir, "raft"), filepath.Join(dir, "raft", "raft.db")
	if err := errors.Join(
		os.Mkdir(raft, 0o700), os.WriteFile(file, nil, 0o600), os.WriteFile(outside, nil, 0o600), os.Symlink(outside, filepath.Join(dir, "link")),
		os.Chmod(outside, 0o640), os.Chmod(file, 0o660), os.Chmod(raft, fs.ModeSetgid|0o770), os.Chmod(dir, fs.ModeSetgid|0o775),
	); err != nil {
		t.Fatal(err)
	}
	if _, err := openDir(dir); err == nil {
		t.Fatal("a directory that everybody can read was accepted")
	}
	if err := os.Chmod(dir, fs.ModeSetgid|0o770); err != nil {
		t.Fatal(err)
	}
	release, err := openDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	release()
	for path, want := range map[string]fs.FileMode{dir: 0o700, raft: 0o700, file: 0o600, outside: 0o640} {
		if info, err := os.Stat(path); err != nil || info.Mode().Perm() != want {
			t.Errorf("%s: %v, %v, want %v", path, info.Mode(), err, want)
		}
	}
}

func TestSettingsFromTheEnvironment(t *testing.T) {
	const file = "../deploy/container/conclave.hcl"
	t.Setenv("CONCLAVE_NODE_ID", "")
	if _, err := ReadConfig(file); err == nil || !strings.Contains(err.Error(), "CONCLAVE_NODE_ID is empty or not set") {
		t.Errorf("without the variable: %v", err)
	}
	const zone = `a" ${b}`
	for name, value := range map[string]string{"CONCLAVE_NODE_ID": "n7", "CONCLAVE_ADVERTISE": "n7.test", "CONCLAVE_ZONE": zone, "CONCLAVE_DATACENTER": ""} {
		t.Setenv(name, value)
	}
	if c, err := ReadConfig(file); err != nil || c.NodeID != "n7" || c.Advertise != "n7.test" || c.Zone != zone || c.Datacenter != "" {
		t.Errorf("the configuration is %+v: %v", c, err)
	}
}
