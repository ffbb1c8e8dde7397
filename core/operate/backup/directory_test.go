package backup

import (
	"errors"
	"io"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/internal/stall"
)

// An archive took the last space of the disk that a node has its own data on, and with it what the
// node had set aside for itself. So the leader ended, and the next one did the same.
func TestArchiveLeavesRoomForTheNode(t *testing.T) {
	t.Parallel()
	d := newDirectory(t.TempDir())
	d.spare = 1 << 60
	if _, err := d.put(t.Context(), "a", strings.NewReader("x")); err == nil || !strings.Contains(err.Error(), "no space left") {
		t.Errorf("on a disk that is almost full: %v", err)
	}
	if left, err := os.ReadDir(d.path); err != nil || len(left) != 0 {
		t.Errorf("it leaves %v, %v", left, err)
	}
}

// A reader that blocks stands in for a system call on a mount that hangs.
func TestDirectoryThatHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newDirectory(t.TempDir())
		blocked, unblock := io.Pipe()
		if _, err := d.put(t.Context(), "a", blocked); !errors.Is(err, stall.ErrStalled) {
			t.Errorf("a write that hangs: %v", err)
		}
		began := time.Now()
		if _, err := d.remove(t.Context(), "a"); !errors.Is(err, stall.ErrStalled) || !time.Now().Equal(began) {
			t.Errorf("the next operation returns %v after %v", err, time.Since(began))
		}
		_ = unblock.Close()
		synctest.Wait()
		if _, err := d.put(t.Context(), "b", strings.NewReader("x")); err != nil {
			t.Errorf("after the mount has recovered: %v", err)
		}
		if left, err := os.ReadDir(d.path); err != nil || len(left) != 1 || left[0].Name() != "b" {
			t.Errorf("the directory has %v, %v", left, err)
		}
	})
}
