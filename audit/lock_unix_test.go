//go:build unix

package audit

import (
	"syscall"
	"testing"
)

func TestUnlockWhileAChildSharesTheDescriptor(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for range 2 {
		lock, err := lockDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		inherited, err := syscall.Dup(descriptorOf(t, dir))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = syscall.Close(inherited) })
		if err := lock.Unlock(); err != nil {
			t.Fatal(err)
		}
	}
}

// descriptorOf returns the lowest descriptor that this process has for a directory.
func descriptorOf(t *testing.T, dir string) int {
	var want, got syscall.Stat_t
	if err := syscall.Stat(dir, &want); err != nil {
		t.Fatal(err)
	}
	for fd := range 1 << 16 {
		if syscall.Fstat(fd, &got) == nil && got.Dev == want.Dev && got.Ino == want.Ino {
			return fd
		}
	}
	t.Fatal("the directory is not open")
	return -1
}
