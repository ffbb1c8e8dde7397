//go:build linux

package adopt

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// A process keeps its environment for life, whatever opens the file that it came from.

// process is a running program outside a login session.
type process struct {
	// unit is its service or, for a container, its scope. It can be empty.
	unit, name string
	started    time.Time
	// cpuTime includes that of the children that have ended.
	cpuTime     time.Duration
	environment []string
}

var (
	unitOfCgroup = lazyregexp.New(`(?m)/([^/\n]+\.(?:service|scope))(?:/|$)`)
	loginSession = lazyregexp.New(`^session-\w+\.scope$`)
	longWord     = lazyregexp.New(`\w{8,}`)
)

// clockTick is the unit of times in /proc on every architecture.
const clockTick = 10 * time.Millisecond

// processes omits those that end meanwhile.
func (h *Host) processes() (all []process) {
	var sinceBoot unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &sinceBoot)
	boot := time.Now().Add(-time.Duration(sinceBoot.Nano()))
	directories, _ := filepath.Glob(filepath.Join(h.Root, "/proc/[0-9]*"))
	for _, directory := range directories {
		environment, _ := os.ReadFile(directory + "/environ")
		cgroups, _ := os.ReadFile(directory + "/cgroup")
		stat, _ := os.ReadFile(directory + "/stat")
		open, end := bytes.IndexByte(stat, '('), bytes.LastIndexByte(stat, ')')
		fields := strings.Fields(string(stat[end+1:]))
		const firstCPUField, lastCPUField, startField = 11, 14, 19
		if len(environment) == 0 || len(fields) <= startField {
			continue
		}
		ticks, _ := strconv.ParseInt(fields[startField], 10, 64)
		p := process{name: fmt.Sprintf("process %s, %q", filepath.Base(directory), stat[open+1:end]), started: boot.Add(time.Duration(ticks) * clockTick)}
		for _, field := range fields[firstCPUField : lastCPUField+1] {
			used, _ := strconv.ParseInt(field, 10, 64)
			p.cpuTime += time.Duration(used) * clockTick
		}
		if match := unitOfCgroup.FindSubmatch(cgroups); match != nil {
			p.unit = string(match[1])
		}
		for entry := range strings.SplitSeq(string(environment), "\x00") {
			if _, value, _ := strings.Cut(entry, "="); value != "" {
				p.environment = append(p.environment, value)
			}
		}
		if !loginSession.MatchString(p.unit) {
			all = append(all, p)
		}
	}
	return all
}

func (h *Host) cpuTimeOf(units []string) (sum time.Duration) {
	for _, p := range h.processes() {
		if slices.Contains(units, p.unit) {
			sum += p.cpuTime
		}
	}
	return sum
}

// has accepts a short secret only as a whole variable or as the password of a URL, because it can
// be an ordinary word.
func (p process) has(secret string) bool {
	secret = strings.TrimSpace(secret)
	return slices.ContainsFunc(p.environment, func(value string) bool {
		if len(secret) < 12 {
			return len(secret) >= 8 && value == secret || strings.Contains(value, ":"+secret+"@")
		}
		return spellings(value, secret) != nil
	})
}

// holders names each unit once, with one of its processes.
func holders(all []process) (names []string) {
	seen := map[string]bool{}
	for _, p := range all {
		if p.unit == "" {
			names = append(names, p.name)
		} else if !seen[p.unit] {
			seen[p.unit], names = true, append(names, p.unit+" ("+p.name+")")
		}
	}
	return names
}

// unitsWithDroppedText returns those of some units whose environment has text that a change has
// removed from the files. A script can put a part of a file into a longer variable.
func (h *Host) unitsWithDroppedText(units []string, before, after fileSet) (stale []string) {
	var changed []string
	for name, old := range before {
		if !bytes.Equal(old, after[name]) {
			changed = append(changed, name)
		}
	}
	if len(changed) == 0 {
		return nil
	}
	isDropped := func(text string) bool {
		return slices.ContainsFunc(changed, func(name string) bool {
			return spellings(string(before[name]), text) != nil && spellings(string(after[name]), text) == nil
		})
	}
	hasDropped := func(value string) bool {
		return len(value) >= 4 && isDropped(value) || slices.ContainsFunc(longWord.FindAllString(value, -1), isDropped)
	}
	for _, p := range h.processes() {
		isCandidate := slices.Contains(units, p.unit) && !slices.Contains(stale, p.unit)
		if isCandidate && slices.ContainsFunc(p.environment, hasDropped) {
			stale = append(stale, p.unit)
		}
	}
	return stale
}
