//go:build unix && !linux

package child

import "syscall"

// hasLiveMember reports whether a group that exists has a process that is not a zombie. On these
// systems the init process collects zombies promptly.
func hasLiveMember(int) bool { return true }

// ignoring returns the whole group as a target for kill(2), because these systems have no /proc
// that shows which processes ignore a signal.
func ignoring(group int, _ syscall.Signal) []int { return []int{-group} }
