package kv

import "golang.org/x/sys/unix"

// forbidDumps keeps the memory of the process out of core dumps and debuggers.
func forbidDumps() error { return unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) }
