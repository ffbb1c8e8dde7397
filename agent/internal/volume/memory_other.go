//go:build !linux

package volume

// InMemory returns false: only Linux tells whether a file system is in memory.
func InMemory(string) bool { return false }
