//go:build accept && linux

package agent

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// memoryOf returns a line of /proc/PID/status in MiB.
func (s *site) memoryOf(x *exec.Cmd, line string) float64 {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", x.Process.Pid))
	s.must(err)
	if !regexp.MustCompile(`^Name:\s+(vault|conclave)`).Match(status) {
		s.Fatalf("%s is a wrapper, whose memory means nothing", x.Path)
	}
	kib, err := strconv.ParseFloat(string(regexp.MustCompile(line + `:\s+(\d+) kB`).FindSubmatch(status)[1]), 64)
	s.must(err)
	return kib / 1024
}

func TestBesideVaultAgent(t *testing.T) {
	testsize.Bench(t)
	harness.VaultProgram(t)
	const writes = 31
	s := newSite(t)
	put := func(n int) string {
		s.write("secret/data/app", map[string]any{"data": map[string]string{"user": "app", "key": strconv.Itoa(n)}})
		return fmt.Sprintf("app:%d", n)
	}
	first := put(0)
	source := s.save("app.tpl", `{{ with secret "secret/data/app" }}{{ .Data.data.user }}:{{ .Data.data.key }}{{ end }}`)
	agents := []struct {
		*exec.Cmd
		file   string
		delays []time.Duration
	}{
		{Cmd: exec.Command(s.binary, "agent", "--config", s.save("ours.hcl",
			fmt.Sprintf("directory = %q\n%stemplate \"app\" { source = %q }", s.path("ours"), s.connection, source))), file: s.path("ours", "app")},
		{Cmd: s.vaultAgent("theirs", s.cluster.Nodes[0].HTTP(), s.cluster.RootToken,
			fmt.Sprintf("template_config { static_secret_render_interval = \"1s\" }\ntemplate {\nsource = %q\ndestination = \"app\"\n}", source)), file: s.path("theirs", "app")},
	}
	for _, a := range agents {
		s.start(a.Cmd)
		s.await(a.file, first)
	}
	for n := 1; n <= writes; n++ {
		sleep.For(t.Context(), rand.N(time.Second)) // a write falls anywhere between two polls
		began := time.Now()
		want := put(n)
		for waiting := len(agents); waiting > 0; sleep.For(t.Context(), 200*time.Microsecond) {
			for i := range agents {
				if text, _ := os.ReadFile(agents[i].file); len(agents[i].delays) < n && string(text) == want {
					agents[i].delays, waiting = append(agents[i].delays, time.Since(began)), waiting-1
				}
			}
			if time.Since(began) > 2*time.Minute {
				t.Fatalf("version %d did not arrive", n)
			}
		}
	}
	ours, theirs := agents[0], agents[1]
	const setup = "Both agents render one template from the same node."
	resident, vaults := s.memoryOf(ours.Cmd, "VmRSS"), s.memoryOf(theirs.Cmd, "VmRSS")
	t.Run("memory", func(t *testing.T) {
		harness.Figure(t, fmt.Sprintf("%s Resident memory after %d changes; anonymous memory excludes the mapped binary.", setup, writes), "at most a third",
			"%.1f MiB against %.1f MiB of vault agent, a ratio of %.2f; anonymous %.1f against %.1f MiB",
			resident, vaults, resident/vaults, s.memoryOf(ours.Cmd, "RssAnon"), s.memoryOf(theirs.Cmd, "RssAnon"))
	})
	t.Run("delay", func(t *testing.T) {
		describe := func(delays []time.Duration) string {
			slices.Sort(delays)
			return fmt.Sprintf("median %v, maximum %v", delays[writes/2].Round(100*time.Microsecond), delays[writes-1].Round(100*time.Microsecond))
		}
		harness.Figure(t, fmt.Sprintf("%s Time from the start of a write to the new file, for %d writes. vault agent polls every second instead of its default 5 minutes.", setup, writes),
			"none", "%s; vault agent: %s", describe(ours.delays), describe(theirs.delays))
	})
}
