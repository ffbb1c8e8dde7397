//go:build linux

package harness

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Commands names the commands of a binary that have none below them, such as "kv get".
func Commands(t testing.TB, binary string, of ...string) (all []string) {
	t.Helper()
	args := append(slices.Clone(of), "--help")
	if len(of) == 0 {
		args = []string{"help", "all"}
	}
	out, err := exec.Command(binary, args...).Output()
	if err != nil {
		t.Fatal(err)
	}
	_, help, _ := strings.Cut(string(out), "\nUsage:\n")
	for _, section := range strings.Split(help, "\n\n")[1:] {
		title, list, _ := strings.Cut(section, ":\n")
		if title == "Aliases" || title == "Examples" {
			continue
		}
		for _, name := range listedCommand.FindAllStringSubmatch(list, -1) {
			all = append(all, Commands(t, binary, append(slices.Clone(of), name[1])...)...)
		}
	}
	if all == nil {
		return []string{strings.Join(of, " ")}
	}
	return all
}

var listedCommand = regexp.MustCompile(`(?m)^  ([a-z][a-z-]*) `)
