//go:build !linux

package child

// Ports returns 0, because these systems have no /proc that shows sockets.
func (*Process) Ports() int { return 0 }
