//go:build !linux

package child

// ReapOrphans does nothing, because only Linux containers make this the first process.
func ReapOrphans() (stop func()) { return func() {} }
