package awake

import (
	"time"

	"golang.org/x/sys/unix"
)

// Uptime reads a clock that never jumps and that goes on while the machine is suspended, which the
// monotonic clock of package time does not. Only differences have a meaning.
func Uptime() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		panic("CLOCK_BOOTTIME: " + err.Error()) // every kernel that Go supports has it
	}
	return time.Duration(t.Nano())
}
