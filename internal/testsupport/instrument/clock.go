package instrument

// ClockVariable names the file with the offset of the clock. overlay/time.go.txt reads it.
const ClockVariable = "CONCLAVE_E2E_CLOCK"

// moveClock moves time.Now by the nanoseconds in a file that the process maps. Timers use the
// monotonic clock, which stays true, as when NTP sets the clock.
func (l *library) moveClock() {
	l.add("time/moved_linux.go", "time.go.txt")
	l.insertAfter("time/time.go", "func Now() Time {\n\tsec, nsec, mono := runtimeNow()", "sec, nsec = moved(sec, nsec)")
}
