//go:build accept && linux

package rollouts

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func memoryDirectory(t *testing.T) string {
	dir, err := os.MkdirTemp("/dev/shm", "conclave-rollout-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// A version was confirmed after the signal, although the program had not read the file again.
func TestAReloadThatSkipsAFileBecomesARestart(t *testing.T) {
	t.Parallel()
	s, dir := startShop(t, 1, 8, "--turns"), memoryDirectory(t)
	p := s.run("--files", dir, "--signal", "HUP", "--signal-program-only", "--", "sh", "-c", `trap : HUP; echo "started with $(cat "$0"/POOL)"; sleep 3600 & while :; do wait; done`, dir)
	s.awaitPrograms(1)
	awaitText(t, p.log, "started with 10")
	s.expect(0, "1 of 1 programs run with version 2", envArgs("set", "POOL=20", "--wait")...)
	if got := p.starts(); got != "10 20" {
		t.Errorf("the program started with %s", got)
	}
}

// agent starts an agent with the file "pool", and returns its path. Settings can use DIR.
func (s *shop) agent(settings string) (*process, string) {
	dir := memoryDirectory(s.t)
	file := filepath.Join(s.t.TempDir(), "agent.hcl")
	text := fmt.Sprintf("directory = %q\n", dir) + strings.ReplaceAll(settings, "DIR", dir)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
	return s.spawn(s.identity, s.binary, "agent", "--config", file), filepath.Join(dir, "pool")
}

const poolFile = `file "pool" {
  path  = "` + config + `"
  field = "POOL"
`

func TestAgentsTakeTurns(t *testing.T) {
	t.Parallel()
	s := startShop(t, 1, 8, "--turns")
	const settings = poolFile + `on_change { command = ["sh", "-c", "echo started with $(cat DIR/pool); ! grep -q abc DIR/pool"] }
}`
	a, _ := s.agent("check = [\"true\"]\n" + settings)
	b, _ := s.agent("check = [\"true\"]\n" + settings)
	_, untold := s.agent(poolFile + "}")
	s.awaitPrograms(3)
	s.expect(0, `2 of 3 programs run with version 2 \(check passed\)(?s:.*)take no changes \(1\)`, envArgs("set", "POOL=20", "--wait")...)
	awaitText(t, untold, "20")
	s.expect(2, "failed in its on_change action, and runs with its previous values again", envArgs("set", "POOL=abc", "--wait")...)
	got := []string{a.starts(), b.starts(), textOf(untold)}
	if slices.Sort(got); !slices.Equal(got, []string{"10 20", "10 20 abc 20", "20"}) {
		t.Errorf("the programs have had %q", got)
	}
	_, late := s.agent(settings)
	awaitText(t, late, "20")
}

// "Confirmed" could mean that no program had read the value.
func TestAnUnreadFileIsNotVerified(t *testing.T) {
	t.Parallel()
	for _, turns := range []bool{true, false} {
		t.Run(fmt.Sprint("turns=", turns), func(t *testing.T) {
			t.Parallel()
			s := startShop(t, 1, 8, fmt.Sprint("--turns=", turns))
			_, file := s.agent("program_rereads = true\n" + poolFile + "}")
			s.awaitPrograms(1)
			awaitText(t, file, "10")
			s.expect(2, "has not opened a changed file", envArgs("set", "POOL=20", "--wait")...)
			version := map[bool]int{true: 1, false: 2}[turns]
			s.expect(0, fmt.Sprintf(`(?s)"unread": true,.*"version": %d,`, version), "read", "sys/readers/secret/data/web/shop/prod/config", "-o", "json")
			awaitText(t, file, "20")
			s.awaitRollout("1 of 1 programs run with version 2")
		})
	}
}

// The agent passed a value that made the signaled program exit, and took the fix back from a
// program that was down, because the signal failed.
func TestTheAgentWatchesTheSignaledProcess(t *testing.T) {
	t.Parallel()
	s, pidFile := startShop(t, 1, 8, "--turns"), filepath.Join(t.TempDir(), "pid")
	_, file := s.agent(poolFile + fmt.Sprintf("on_change {\nsignal = \"HUP\"\npid_file = %q\n}\n}", pidFile))
	awaitText(t, file, "10")
	const program = `load() { [ "$(cat "$0")" != abc ] || { rm -f "$1"; exit 1; }; }
load "$1"; trap 'load "$1"' HUP; echo $$ >"$1.new"; mv "$1.new" "$1"; while [ -e /proc/$PPID ]; do sleep 0.1; done`
	s.spawn("", "sh", "-c", `while :; do sh -c "$0" "$1" "$2"; sleep 0.3; done`, program, file, pidFile)
	awaitText(t, pidFile, "\n")
	s.awaitPrograms(1)
	s.expect(2, "exited, and runs with its previous values again", envArgs("set", "POOL=abc", "--wait")...)
	s.env("rollout", "--now", "--yes")
	awaitText(t, file, "abc")
	s.awaitRollout(`exited\.`)
	s.expect(0, `1 of 1 programs run with version 3 \(signaled, and still running`, envArgs("set", "POOL=20", "--wait")...)
}
