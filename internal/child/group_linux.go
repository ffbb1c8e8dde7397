package child

import (
	"bytes"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// hasLiveMember reports whether a group that exists has a process that is not a zombie. Zombies
// stay in their group, and the init process of many containers never collects them.
func hasLiveMember(group int) bool {
	const state, processGroup, threads = 0, 2, 17 // fields after the name, see proc_pid_stat(5)
	files, _ := filepath.Glob("/proc/[0-9]*/stat")
	zombies := false
	for _, file := range files {
		text, _ := os.ReadFile(file) // the process may be gone
		fields := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:]))
		if len(fields) <= threads || fields[processGroup] != strconv.Itoa(group) {
			continue
		}
		if fields[state] != "Z" || fields[threads] != "1" {
			return true
		}
		zombies = true
	}
	return !zombies // /proc does not show the group
}
