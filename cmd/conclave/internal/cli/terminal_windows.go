package cli

import (
	"os"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
)

// leadsProcessGroup is true, because the shells of Windows start a typed command like a line of a
// script.
func leadsProcessGroup() bool { return true }

var (
	kernel32         = windows.NewLazySystemDLL("kernel32.dll")
	peekConsoleInput = kernel32.NewProc("PeekConsoleInputW")
	readConsoleInput = kernel32.NewProc("ReadConsoleInputW")
)

// consoleEvent is an INPUT_RECORD with a KEY_EVENT_RECORD.
type consoleEvent struct {
	kind      uint16
	isDown    int32
	_         [3]uint16
	character uint16
	_         uint32
}

// inputArrives reports whether a console receives text within a time. It removes other events, such
// as a released key, at which a read would block. A pipe is read until it ends.
func inputArrives(wait time.Duration) bool {
	if !Interactive() {
		return true
	}
	console := windows.Handle(os.Stdin.Fd())
	var event consoleEvent
	first := func(function *windows.LazyProc) bool {
		var count uint32
		ok, _, _ := function.Call(uintptr(console), uintptr(unsafe.Pointer(&event)), 1, uintptr(unsafe.Pointer(&count)))
		return ok != 0 && count == 1
	}
	for deadline := time.Now().Add(wait); ; first(readConsoleInput) {
		result, _ := windows.WaitForSingleObject(console, uint32(max(time.Until(deadline).Milliseconds(), 0)))
		if result != windows.WAIT_OBJECT_0 || !first(peekConsoleInput) {
			return false
		}
		if event.kind == windows.KEY_EVENT && event.isDown != 0 && event.character != 0 {
			return true
		}
	}
}
