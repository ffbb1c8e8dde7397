// Package instrument prepares the instrumented build, which has the switches of internal/inject,
// CPU profiles and a movable clock, and the simulation's build, which also has a seeded runtime.
// The binary of the end-to-end tests and the package tests with the tag faults both use the
// instrumented build, so that Go compiles it only once.
package instrument

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
)

// Build is a toolchain with its flags. The zero value is the go command in the PATH.
type Build struct {
	// Flags follow the subcommand.
	Flags []string
	root  string
}

// Command returns a go command, such as "build".
func (b Build) Command(subcommand string, args ...string) *exec.Cmd {
	args = slices.Concat([]string{subcommand}, b.Flags, args)
	if b.root == "" {
		return exec.Command("go", args...)
	}
	c := exec.Command(filepath.Join(b.root, "bin", "go"), args...)
	c.Env = append(os.Environ(), "GOROOT="+b.root, "GOTOOLCHAIN=local")
	return c
}

// Prepare writes the overlay of the instrumented build to a directory. The overlay also has the
// given replacements, by the path of the original.
func Prepare(dir string, replace map[string]string) (Build, error) {
	l, err := openLibrary(dir, "")
	if err != nil {
		return Build{}, err
	}
	return l.build(dir, replace)
}

func (l *library) build(dir string, replace map[string]string) (Build, error) {
	l.moveClock()
	if err := l.write(dir, replace); err != nil {
		return Build{}, err
	}
	overlay, err := WriteOverlay(dir, replace)
	return Build{[]string{"-tags=accept,faults,profile", "-overlay=" + overlay}, l.root}, err
}

// WriteOverlay writes a file for the flag -overlay of the go command, and returns its path.
func WriteOverlay(dir string, replace map[string]string) (file string, err error) {
	b, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	file = filepath.Join(dir, "overlay.json")
	return file, os.WriteFile(file, b, 0o600)
}
