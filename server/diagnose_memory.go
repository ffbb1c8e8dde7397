package server

import (
	"context"
	"fmt"
	"os"
	"regexp"
)

// checkMemory inspects the server's process, whose limits differ from those of this command.
func (d *diagnosis) checkMemory(_ context.Context, f *findings) {
	process, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", d.pid))
	machine, _ := os.ReadFile("/proc/meminfo")
	f.addMemory(string(process), string(machine))
}

func (f *findings) addMemory(process, machine string) {
	switch {
	case regexp.MustCompile(`VmLck:\s+[1-9]`).MatchString(process):
		f.add(Passed, "the server's memory is locked")
	case regexp.MustCompile(`SwapTotal:\s+0 `).MatchString(machine):
		f.add(Passed, "the machine has no swap")
	case process == "":
		f.add(Skipped, "cannot tell whether the server locks its memory, because it is stopped or its process is hidden")
	default:
		f.add(Warning, "the server's memory is not locked, so keys can be swapped to disk; set LimitMEMLOCK=infinity with 'systemctl edit conclave', or disable swap")
	}
}
