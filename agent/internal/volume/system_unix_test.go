//go:build unix

package volume

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func directory(t *testing.T, mode fs.FileMode) string {
	dir := t.TempDir()
	if err := os.Chmod(dir, mode); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestDirectoriesThatAreRejected(t *testing.T) {
	t.Parallel()
	for why, o := range map[string]Options{
		"shared_directory": {Path: directory(t, 0o777)},
		"could not read":   {Path: directory(t, 0o700), Accesses: []Access{{Mode: 0o640}}},
		"unknown owner":    {Path: directory(t, 0o755), Accesses: []Access{{Owner: "no-such-user"}}},
		"unknown group":    {Path: directory(t, 0o755), Accesses: []Access{{Group: "no-such-group"}}},
	} {
		o.AllowDisk = true
		if _, err := Open(o); err == nil || !strings.Contains(err.Error(), why) {
			t.Errorf("%s: %v", why, err)
		}
	}
}

func TestOwnerGroupAndMode(t *testing.T) {
	t.Parallel()
	access := Access{Owner: "4321", Group: "8765", Mode: 0o440}
	dir := filepath.Join(t.TempDir(), "a", "b")
	v, err := Open(Options{Path: dir, AllowDisk: true, Accesses: []Access{access}})
	if os.Geteuid() != 0 {
		if err == nil || !strings.Contains(err.Error(), "run the agent as root") {
			t.Errorf("giving files away without root: %v", err)
		}
		return
	}
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	if err := v.Publish(map[string]File{"db/user": {"app", access}}); err != nil {
		t.Fatal(err)
	}
	file, err := os.Stat(filepath.Join(dir, "db/user"))
	parent, errParent := os.Stat(filepath.Join(dir, "db"))
	if err := errors.Join(err, errParent); err != nil {
		t.Fatal(err)
	}
	if id := file.Sys().(*syscall.Stat_t); id.Uid != 4321 || id.Gid != 8765 || file.Mode() != 0o440 || parent.Mode().Perm() != 0o755 {
		t.Errorf("the file has %d:%d and %v, in a directory with %v", id.Uid, id.Gid, file.Mode(), parent.Mode())
	}
}
