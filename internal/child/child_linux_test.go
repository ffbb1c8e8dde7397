package child

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// init keeps the first thread for TestMain, because that one never ends.
func init() { runtime.LockOSThread() }

// Linux sends the signal for the end of a parent when the thread ends that has started the program.
// Go ends threads as it likes, and so did programs.
func TestTheProgramNeedsNoThreadOfItsCaller(t *testing.T) {
	end := filepath.Join(t.TempDir(), "end")
	type result struct {
		process *Process
		thread  int
		err     error
	}
	started := make(chan result)
	go func() {
		runtime.LockOSThread() // so the thread ends with this function
		p, err := Start("sh", []string{"-c", `while [ ! -e "$0" ]; do sleep 0.01; done; exit 3`, end}, os.Environ(), 0, nil)
		started <- result{p, unix.Gettid(), err}
	}()
	r := <-started
	if r.err != nil {
		t.Fatal(r.err)
	}
	testwait.Eventually(t, func() error {
		if _, err := os.Stat(fmt.Sprintf("/proc/self/task/%d", r.thread)); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("the thread is left: %v", err)
		}
		return nil
	})
	if err := os.WriteFile(end, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if <-r.process.Done(); r.process.Code() != 3 {
		t.Errorf("the program ended with %d", r.process.Code())
	}
}

// An image without a shell has no keeper.
func TestTheKernelEndsTheProgram(t *testing.T) {
	parent, ids := play(t, "echo $$; exec sleep 1000", noKeeper, 1)
	if err := parent.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	awaitEnd(t, ids)
}
