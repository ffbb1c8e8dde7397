package child

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Ports returns the TCP ports on which the program and its descendants listen, in order. It misses
// processes of other users, and ports that a container runtime opens for the program.
func (p *Process) Ports() []int {
	sockets := map[string]bool{}
	for _, id := range p.family() {
		directory := fmt.Sprintf("/proc/%d/fd/", id)
		files, _ := os.ReadDir(directory) // the process may be gone
		for _, file := range files {
			target, _ := os.Readlink(directory + file.Name())
			if inode, isSocket := strings.CutPrefix(target, "socket:["); isSocket {
				sockets[strings.TrimSuffix(inode, "]")] = true
			}
		}
	}
	if len(sockets) == 0 {
		return nil
	}
	const local, state, inode, listening = 1, 3, 9, "0A" // see proc_pid_net(5)
	ports := map[int]bool{}
	for _, table := range []string{"tcp", "tcp6"} {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/net/%s", p.command.Process.Pid, table))
		for line := range strings.Lines(string(text)) {
			if fields := strings.Fields(line); len(fields) > inode && fields[state] == listening && sockets[fields[inode]] {
				_, port, _ := strings.Cut(fields[local], ":")
				number, _ := strconv.ParseUint(port, 16, 16)
				ports[int(number)] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(ports))
}

// family returns the program and its descendants.
func (p *Process) family() []int {
	found, children := []int{p.command.Process.Pid}, listedChildren
	if _, err := os.Stat("/proc/thread-self/children"); err != nil { // it needs CONFIG_PROC_CHILDREN
		children = scannedChildren()
	}
	for i := 0; i < len(found); i++ {
		found = append(found, children(found[i])...)
	}
	return found
}

func listedChildren(parent int) (ids []int) {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", parent))
	for _, file := range files {
		text, _ := os.ReadFile(file) // the thread may be gone
		for _, field := range strings.Fields(string(text)) {
			if id, err := strconv.Atoi(field); err == nil {
				ids = append(ids, id)
			}
		}
	}
	return ids
}

func scannedChildren() func(parent int) []int {
	all := map[string][]int{}
	for id, fields := range processes() {
		all[fields[statParent]] = append(all[fields[statParent]], id)
	}
	return func(parent int) []int {
		defer delete(all, strconv.Itoa(parent)) // a reused ID must not make a cycle
		return all[strconv.Itoa(parent)]
	}
}
