//go:build linux

package node

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// inChild runs the calling test again as root in a process of its own, and reports whether this is
// that process. What it does there lasts.
func inChild(t *testing.T) bool {
	t.Helper()
	if os.Getenv("CONCLAVE_TEST_CHILD") != "" {
		return true
	}
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	t.Parallel()
	c := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v")
	c.Env = append(os.Environ(), "CONCLAVE_TEST_CHILD=1")
	switch out, err := c.CombinedOutput(); {
	case err != nil:
		t.Errorf("%v\n%s", err, out)
	case bytes.Contains(out, []byte("--- SKIP")):
		t.Skip("needs root with the capability CAP_IPC_LOCK")
	}
	return false
}

// kB returns a figure from a file below /proc/self, of the mapping whose line contains a text.
func kB(t *testing.T, file, mapping, name string) (n int) {
	t.Helper()
	f, err := os.Open("/proc/self/" + file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	here := mapping == ""
	for lines := bufio.NewScanner(f); lines.Scan(); {
		line := lines.Text()
		if mapping != "" && strings.Contains(line, "/") {
			here = strings.Contains(line, mapping)
		}
		if here && strings.HasPrefix(line, name+":") {
			if _, err := fmt.Sscan(strings.TrimPrefix(line, name+":"), &n); err != nil {
				t.Fatal(err)
			}
			return n
		}
	}
	t.Fatalf("%s does not tell %s %s", file, mapping, name)
	return 0
}

// The Raft log is read through a mapping, and all that was read of it stayed in memory for good.
func TestLockedMemoryHoldsNoFiles(t *testing.T) {
	if !inChild(t) {
		return
	}
	if err := lockMemory(); err != nil {
		t.Skip(err)
	}
	path := filepath.Join(t.TempDir(), "raft.db")
	if err := os.WriteFile(path, make([]byte, 8<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	mapped, err := unix.Mmap(int(f.Fd()), 0, 8<<20, unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		t.Fatal(err)
	}
	if bytes.ContainsRune(mapped, 'x') || kB(t, "smaps", path, "Locked") == 0 {
		t.Fatal("the file is not locked to begin with")
	}
	if err := releaseMapped(); err != nil {
		t.Fatal(err)
	}
	if n := kB(t, "smaps", path, "Locked"); n > 0 {
		t.Errorf("%d kB of the file are still locked", n)
	}
	if kB(t, "status", "", "VmLck") == 0 {
		t.Error("nothing is locked any more")
	}
}

// Under a limit, memory that is locked now would end the process later. Each later mapping counts
// against it.
func TestMemoryIsNotLockedUnderALimit(t *testing.T) {
	if !inChild(t) {
		return
	}
	// Without rights the limit counts. It lets all memory in that the process has now.
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_MEMLOCK, &limit); err != nil || limit.Max == unix.RLIM_INFINITY {
		if err := unix.Setrlimit(unix.RLIMIT_MEMLOCK, &unix.Rlimit{Cur: 8 << 30, Max: 8 << 30}); err != nil {
			t.Fatal(err)
		}
	}
	if err := syscall.Setresuid(0, 65534, 0); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = syscall.Setresuid(0, 0, 0) }()
	if err := lockMemory(); err == nil {
		t.Error("memory is locked under a limit")
	}
	if n := kB(t, "status", "", "VmLck"); n > 0 {
		t.Errorf("%d kB are locked", n)
	}
}
