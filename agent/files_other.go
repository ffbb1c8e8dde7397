//go:build !linux

package agent

import (
	"errors"
	"os"
)

// checkFolder fails: only Linux tells what lies in memory.
func checkFolder(string) error {
	return errors.New("--files requires a tmpfs, which only Linux has: omit --files to use environment variables")
}

func lockFolder(string) (*os.File, error) { return nil, nil }

func forbidDumps() {}
