//go:build !linux

package scan

import "io/fs"

func isKernelDirectory(name string) bool { return name == "/dev" }

// isDeliveryDirectory is always false, because only Linux has the tmpfs that identifies one.
func isDeliveryDirectory(string, fs.FileInfo) bool { return false }

func isLocked(fs.FileInfo) bool { return false }
