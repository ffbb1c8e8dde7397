//go:build linux

package harness

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// Build is a variant of the binary.
type Build struct {
	// Tags are build tags, such as "faults".
	Tags []string
	// Clock makes the wall clock of each node settable: see Node.SetClock.
	Clock bool
	// Trial is a folder that is laid over the sources, and Lines are added to them: each after the
	// first line of a file that ends like the key, as "FILE: LINE".
	Trial string
	Lines map[string]string
	// Commit is an earlier state of the project, such as a release. It is built as it was, whatever
	// the other fields say.
	Commit string
}

var builds struct {
	sync.Mutex
	done map[string]error
}

// Binary builds a variant, once in each process, and returns its path. Go rebuilds only what has
// changed.
func Binary(t testing.TB, b Build) string {
	t.Helper()
	if b.Commit != "" {
		return earlier(t, b.Commit, "conclave", func(source string) (string, error) { return filepath.Join(source, "cmd", "conclave"), nil })
	}
	name := strings.Join(append([]string{"conclave"}, b.Tags...), "-")
	args := []string{"build", "-tags", strings.Join(b.Tags, ",")}
	if b.Clock {
		name += "-clock"
	}
	if b.Trial != "" {
		name += "-trial"
	}
	dir := filepath.Join(Root(), "bin", "e2e")
	path := filepath.Join(dir, name, "conclave")
	builds.Lock()
	defer builds.Unlock()
	err, ok := builds.done[name]
	if !ok {
		err = func() error {
			if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
				return err
			}
			replace := map[string]string{}
			if b.Clock {
				if err := replaceClock(filepath.Join(dir, name), replace); err != nil {
					return err
				}
			}
			if b.Trial != "" {
				if err := replaceByTrial(b, filepath.Join(dir, name), replace); err != nil {
					return err
				}
			}
			if len(replace) > 0 {
				overlay, err := writeOverlay(filepath.Join(dir, name), replace)
				if err != nil {
					return err
				}
				args = append(args, "-overlay", overlay)
			}
			c := exec.Command("go", append(args, "-o", path, "./cmd/conclave")...)
			c.Dir = Root()
			if out, err := c.CombinedOutput(); err != nil {
				return fmt.Errorf("go %s: %w\n%s", strings.Join(args, " "), err, out)
			}
			return nil
		}()
		if builds.done == nil {
			builds.done = map[string]error{}
		}
		builds.done[name] = err
	}
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// Root is the folder of the module.
func Root() string {
	dir, err := os.Getwd()
	for err == nil && dir != "/" {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
		dir = filepath.Dir(dir)
	}
	panic("the tests run outside the module")
}

// replaceClock makes a copy of package time whose Now is moved by the nanoseconds in a file that
// the process maps. Timers use the monotonic clock, which stays true, as when NTP sets the clock.
func replaceClock(dir string, replace map[string]string) error {
	out, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return err
	}
	std := filepath.Join(strings.TrimSpace(string(out)), "src", "time")
	source, err := os.ReadFile(filepath.Join(std, "time.go"))
	if err != nil {
		return err
	}
	const line = "func Now() Time {\n\tsec, nsec, mono := runtimeNow()\n"
	if !strings.Contains(string(source), line) {
		return fmt.Errorf("time.Now of this Go version is not the one that the clock of the tests replaces")
	}
	moved := strings.Replace(string(source), line, line+"\tsec, nsec = moved(sec, nsec)\n", 1)
	for name, text := range map[string]string{"time.go": moved, "moved_linux.go": movedSource} {
		path := filepath.Join(dir, name+".txt")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			return err
		}
		replace[filepath.Join(std, name)] = path
	}
	return nil
}

func writeOverlay(dir string, replace map[string]string) (file string, err error) {
	b, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	file = filepath.Join(dir, "overlay.json")
	return file, os.WriteFile(file, b, 0o600)
}

const clockVariable = "CONCLAVE_E2E_CLOCK"

const movedSource = `package time

import (
	"syscall"
	"unsafe"
)

var offset = func() *int64 {
	path, ok := syscall.Getenv("` + clockVariable + `")
	if !ok {
		return new(int64)
	}
	fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		panic("the clock file cannot be opened")
	}
	defer syscall.Close(fd)
	b, err := syscall.Mmap(fd, 0, 8, syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		panic("the clock file cannot be mapped")
	}
	return (*int64)(unsafe.Pointer(&b[0]))
}()

func moved(sec int64, nsec int32) (int64, int32) {
	if offset == nil {
		return sec, nsec
	}
	n := int64(nsec) + *offset%1e9
	sec += *offset / 1e9
	if n < 0 {
		return sec - 1, int32(n + 1e9)
	}
	return sec + n/1e9, int32(n % 1e9)
}
`
