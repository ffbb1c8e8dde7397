package child

import (
	"bytes"
	"maps"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// The fields of /proc/PID/stat after the name, see proc_pid_stat(5).
const statState, statParent, statGroup, statThreads, statIgnored = 0, 1, 2, 17, 30

// processes returns those fields for each process.
func processes() map[int][]string {
	found := map[int][]string{}
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		id, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		text, _ := os.ReadFile("/proc/" + entry.Name() + "/stat") // the process may be gone
		if fields := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:])); len(fields) > statIgnored {
			found[id] = fields
		}
	}
	return found
}

func members(group int) map[int][]string {
	found := processes()
	maps.DeleteFunc(found, func(_ int, fields []string) bool { return fields[statGroup] != strconv.Itoa(group) })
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
