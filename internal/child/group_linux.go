package child

import (
	"bytes"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// The fields of /proc/PID/stat after the name, see proc_pid_stat(5).
const statState, statGroup, statThreads, statIgnored = 0, 2, 17, 30

// members returns those fields for each process of a group.
func members(group int) map[int][]string {
	found := map[int][]string{}
	files, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, file := range files {
		text, _ := os.ReadFile(file) // the process may be gone
		fields := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:]))
		id, err := strconv.Atoi(filepath.Base(filepath.Dir(file)))
		if err == nil && len(fields) > statIgnored && fields[statGroup] == strconv.Itoa(group) {
			found[id] = fields
		}
	}
	return found
}

// hasLiveMember reports whether a group that exists has a process that is not a zombie. Zombies
// stay in their group, and the init process of many containers never collects them.
func hasLiveMember(group int) bool {
	all := members(group)
	for _, fields := range all {
		if fields[statState] != "Z" || fields[statThreads] != "1" {
			return true
		}
	}
	return len(all) == 0 // /proc does not show the group
}

// ignoring returns the processes of a group that ignore a signal, as targets for kill(2).
func ignoring(group int, s syscall.Signal) (targets []int) {
	all := members(group)
	if len(all) == 0 { // /proc does not show the group
		return []int{-group}
	}
	for id, fields := range all {
		if mask, _ := strconv.ParseUint(fields[statIgnored], 10, 64); mask&(1<<(s-1)) != 0 {
			targets = append(targets, id)
		}
	}
	return targets
}
