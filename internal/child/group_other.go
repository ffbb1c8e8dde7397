//go:build unix && !linux

package child

// hasLiveMember reports whether a group that exists has a process that is not a zombie. On these
// systems the init process collects zombies promptly.
func hasLiveMember(int) bool { return true }
