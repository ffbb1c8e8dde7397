package instrument

import (
	"embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

//go:embed overlay
var additions embed.FS

// supportedGo is the Go release whose scheduler the overlay was verified with. Another release can
// have the same lines, and still take decisions that the seed does not control.
const supportedGo = "go1.26"

// library is a changed copy of some files of the standard library.
type library struct {
	root, version, arch string
	// files has the new sources, by their path below root.
	files    map[string]string
	problems []error
}

func openLibrary() (*library, error) {
	out, err := exec.Command("go", "env", "GOROOT", "GOVERSION", "GOARCH").Output()
	if err != nil {
		return nil, fmt.Errorf("go env: %w", err)
	}
	values := strings.Split(string(out), "\n")
	return &library{root: filepath.Join(values[0], "src"), version: values[1], arch: values[2], files: map[string]string{}}, nil
}

// patch makes all changes, or reports each that does not fit.
func (l *library) patch() error {
	if !strings.HasPrefix(l.version, supportedGo+".") {
		l.problems = append(l.problems, errors.New("exact replay is not verified with this release"))
	}
	l.moveClock()
	l.idleOnLocks()
	l.seedScheduler()
	l.seedRandomness()
	l.hashWithoutAddresses()
	l.redirectDisk()
	if err := errors.Join(l.problems...); err != nil {
		return fmt.Errorf("the overlay of the instrumented build does not fit %s; use %s, or adapt internal/testsupport/instrument:\n%w", l.version, supportedGo, err)
	}
	return nil
}

// add creates a file from one in the directory overlay.
func (l *library) add(file, addition string) {
	source, err := additions.ReadFile("overlay/" + addition)
	l.problems = append(l.problems, err)
	l.files[file] = string(source)
}

// replace changes a text that must occur a number of times.
func (l *library) replace(file string, times int, old, replacement string) {
	if _, isLoaded := l.files[file]; !isLoaded {
		source, err := os.ReadFile(filepath.Join(l.root, file))
		l.problems = append(l.problems, err)
		l.files[file] = string(source)
	}
	if found := strings.Count(l.files[file], old); found != times {
		l.problems = append(l.problems, fmt.Errorf("%s has %q %d times instead of %d", file, old, found, times))
	}
	l.files[file] = strings.ReplaceAll(l.files[file], old, replacement)
}

func (l *library) insertAfter(file, line, code string) {
	l.replace(file, 1, line+"\n", line+"\n"+code+"\n")
}

// write saves the files in a directory, and adds them to the replacements of an overlay.
func (l *library) write(dir string, replace map[string]string) error {
	for file, source := range l.files {
		path := filepath.Join(dir, strings.ReplaceAll(file, "/", "_")+".txt")
		if err := os.WriteFile(path, []byte(source), 0o600); err != nil {
			return err
		}
		replace[filepath.Join(l.root, file)] = path
	}
	return nil
}
