package cli

import (
	"os"
	"time"

	"golang.org/x/sys/windows"
)

// leadsProcessGroup is true, because the shells of Windows start a typed command like a line of a
// script.
func leadsProcessGroup() bool { return true }

// inputArrives cannot tell text from a console's other events, such as a released key, so only a
// prompt reads from a console. A pipe is read until it ends.
func inputArrives(time.Duration) bool { return !Interactive() }

func discardPendingInput() { _ = windows.FlushConsoleInputBuffer(windows.Handle(os.Stdin.Fd())) }
