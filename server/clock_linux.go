package server

import "golang.org/x/sys/unix"

// clockIsSynchronized also reports true if a sandbox hides the answer.
func clockIsSynchronized() bool {
	state, err := unix.Adjtimex(new(unix.Timex))
	return err != nil || state != unix.TIME_ERROR
}
