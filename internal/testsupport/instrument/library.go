package instrument

import (
	"crypto/sha256"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

//go:embed overlay
var additions embed.FS

// library is a changed copy of some files of the standard library.
type library struct {
	root, version, arch string
	// files has the new sources, by their path below root/src.
	files    map[string]string
	problems []error
}

// openLibrary finds the library of a toolchain, by default the current one. Its root is a link in
// dir, because Go accepts no overlay below the module cache, where it keeps downloaded toolchains.
func openLibrary(dir, toolchain string) (*library, error) {
	c := exec.Command("go", "env", "GOROOT", "GOVERSION", "GOARCH")
	c.Stderr = os.Stderr
	if toolchain != "" {
		c.Env = append(os.Environ(), "GOTOOLCHAIN="+toolchain, "GOROOT=")
	}
	out, err := c.Output()
	if err != nil {
		return nil, fmt.Errorf("go env: %w", err)
	}
	values := strings.Split(string(out), "\n")
	// The go command ignores a directory whose name begins with a dot.
	l := &library{root: filepath.Join(dir, fmt.Sprintf(".%x", sha256.Sum256([]byte(values[0])))), version: values[1], arch: values[2], files: map[string]string{}}
	if err := os.Symlink(values[0], l.root); !errors.Is(err, fs.ErrExist) {
		return l, err
	}
	return l, nil
}

func (l *library) path(file string) string { return filepath.Join(l.root, "src", file) }

// add creates a file from one in the directory overlay.
func (l *library) add(file, addition string) {
	source, err := additions.ReadFile("overlay/" + addition)
	l.problems = append(l.problems, err)
	l.files[file] = string(source)
}

// replace changes a text that must occur a number of times.
func (l *library) replace(file string, times int, old, replacement string) {
	if _, isLoaded := l.files[file]; !isLoaded {
		source, err := os.ReadFile(l.path(file))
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

// write saves the files in a directory, and adds them to the replacements of an overlay. It
// reports each change that did not fit.
func (l *library) write(dir string, replace map[string]string) error {
	if err := errors.Join(l.problems...); err != nil {
		return fmt.Errorf("the overlay does not fit %s; adapt internal/testsupport/instrument:\n%w", l.version, err)
	}
	for file, source := range l.files {
		path := filepath.Join(dir, strings.ReplaceAll(file, "/", "_")+".txt")
		if err := os.WriteFile(path, []byte(source), 0o600); err != nil {
			return err
		}
		replace[l.path(file)] = path
	}
	return nil
}
