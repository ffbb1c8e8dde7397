// Package instrument prepares the instrumented build, which has the switches of internal/inject,
// CPU profiles, a movable clock and a runtime for the simulation. The binary of the end-to-end
// tests and the package tests with the tag faults both use it, so that Go compiles it only once.
package instrument

import (
	"encoding/json"
	"os"
	"path/filepath"
)

// Flags writes an overlay to a directory, and returns the flags of the go command for the
// instrumented build. The overlay also has the given replacements, by the path of the original.
func Flags(dir string, replace map[string]string) ([]string, error) {
	l, err := openLibrary()
	if err != nil {
		return nil, err
	}
	if err := l.patch(); err != nil {
		return nil, err
	}
	if err := l.write(dir, replace); err != nil {
		return nil, err
	}
	overlay, err := WriteOverlay(dir, replace)
	return []string{"-tags=accept,faults,profile", "-overlay=" + overlay}, err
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
