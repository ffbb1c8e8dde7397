// Package project selects the service and environment of "conclave env" and "conclave run". It has
// the project file of a checkout, and the user's confirmations and overrides.
package project

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/pelletier/go-toml/v2"
	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/private"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// FileName is the name of the project file.
const FileName = ".conclave-app.toml"

const maxFileSize = 64 << 10

// ErrNoFile says that nothing names a service.
var ErrNoFile = cli.Usagef("no service is selected: run `conclave env init TEAM/NAME` in your checkout, or add --service TEAM/NAME; `conclave env services` lists yours")

var serviceName = lazyregexp.New(`^\w[\w.-]*/\w[\w.-]*$`)

// CheckService verifies the form of a service's name.
func CheckService(name string) error {
	if !serviceName.MatchString(name) {
		return cli.Usagef("invalid service %.80q: use TEAM/NAME, such as web/orders, and --env for the environment; see `conclave env services`", name)
	}
	return nil
}

// File is a project file. Anybody who can commit writes it, so it names nothing but a service.
type File struct{ Dir, Service string }

// Path returns the name of the file.
func (f File) Path() string { return filepath.Join(f.Dir, FileName) }

// Write creates or replaces the file.
func (f File) Write() error {
	if err := private.Replace(f.Path(), fmt.Appendf(nil, "app = %q\n", f.Service)); err != nil {
		return err
	}
	return os.Chmod(f.Path(), 0o644)
}

// WorkingDir returns the current directory without symbolic links.
func WorkingDir() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(dir)
}

// Find returns the nearest project file up to the root of the repository, or ErrNoFile.
func Find(c *cobra.Command) (File, error) {
	dir, err := WorkingDir()
	if err != nil {
		return File{}, err
	}
	for f := (File{Dir: dir}); ; f.Dir = filepath.Dir(f.Dir) {
		switch info, err := os.Lstat(f.Path()); {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return f, err
		case !isOwn(info):
			cli.Warn(c, "ignoring "+f.Path()+", which belongs to another user")
		case !info.Mode().IsRegular() || info.Size() > maxFileSize:
			return f, fmt.Errorf("%s must be a regular file of at most 64 KiB; remove it, and run `conclave env init TEAM/NAME`", cli.Printable(f.Path()))
		default:
			f.Service, err = serviceIn(f.Path())
			return f, err
		}
		if _, err := os.Lstat(filepath.Join(f.Dir, ".git")); err == nil || f.Dir == filepath.Dir(f.Dir) {
			return File{}, ErrNoFile
		}
	}
}

func serviceIn(file string) (string, error) {
	text, err := textfile.Read(file)
	if err != nil {
		return "", err
	}
	const form = `it must have the single line app = "TEAM/NAME", such as app = "web/orders"`
	var keys map[string]any
	if toml.Unmarshal(text, &keys) != nil {
		return "", fmt.Errorf("%s is not valid TOML; %s", cli.Printable(file), form)
	}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if key != "app" {
			return "", fmt.Errorf("%s has the unknown key %.40q; %s. Select a cluster with --context, and an environment with --env", cli.Printable(file), key, form)
		}
	}
	service, _ := keys["app"].(string)
	if CheckService(service) != nil {
		return "", fmt.Errorf("%s names no valid service; %s", cli.Printable(file), form)
	}
	return service, nil
}
