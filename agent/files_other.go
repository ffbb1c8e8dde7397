//go:build !linux

package agent

import "errors"

// checkFolder fails: only Linux tells what lies in memory.
func checkFolder(string) error {
	return errors.New("--files requires a tmpfs, which only Linux has: omit --files to use environment variables, or use `conclave agent` with allow_disk")
}

func forbidDumps() {}
