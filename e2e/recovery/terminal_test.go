//go:build accept && linux

package recovery

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// terminal is a shell that runs scripts one after the other. What they leave running, such as a
// node, ends with the shell, and the shell ends with the test, however that ends.
type terminal struct {
	t       testing.TB
	dir     string
	scripts io.Writer
	codes   *bufio.Reader
	count   int
	// jobs are the ids of background processes that scripts have started.
	jobs []string
	// exports precede every script.
	exports string
}

// The processes are of one group, which is that of the shell alone. The file of a script gets two
// companions: its output, and the ids of the processes that it has left running.
const shell = `trap 'kill -9 0' EXIT
while read -r script; do
  (trap 'jobs -p >"$script.jobs"' EXIT; set -eo pipefail; . "$script") >"$script.out" 2>&1 </dev/null
  echo $?
done`

func openTerminal(t testing.TB, dir string, environment []string) *terminal {
	t.Helper()
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	c := exec.Command("bash", "-c", shell)
	c.Env, c.Dir, c.SysProcAttr = environment, dir, &syscall.SysProcAttr{Setpgid: true}
	in, err := c.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := c.StdoutPipe()
	if err == nil {
		err = c.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = in.Close()
		_ = c.Wait()
	})
	return &terminal{t: t, dir: dir, scripts: in, codes: bufio.NewReader(out)}
}

// try runs a script and returns what it has printed. It stops at the first command that fails.
func (x *terminal) try(script string) (output string, err error) {
	x.t.Helper()
	x.count++
	file := filepath.Join(x.dir, fmt.Sprint(x.count))
	if err := os.WriteFile(file, []byte(x.exports+script+"\n"), 0o600); err != nil {
		x.t.Fatal(err)
	}
	if _, err := fmt.Fprintln(x.scripts, file); err != nil {
		x.t.Fatal(err)
	}
	code, err := x.codes.ReadString('\n')
	if err != nil {
		x.t.Fatal(err)
	}
	jobs, err := os.ReadFile(file + ".jobs")
	if err != nil {
		x.t.Fatal(err)
	}
	x.jobs = append(x.jobs, strings.Fields(string(jobs))...)
	b, err := os.ReadFile(file + ".out")
	if err == nil && code != "0\n" {
		err = fmt.Errorf("it ended with %s:\n%s\n%s", strings.TrimSpace(code), script, b)
	}
	return string(b), err
}

// export sets a variable for all later scripts.
func (x *terminal) export(name, value string) {
	x.exports += fmt.Sprintf("export %s='%s'\n", name, value)
}

// run is try for what must succeed.
func (x *terminal) run(script string) string {
	x.t.Helper()
	out, err := x.try(script)
	if err != nil {
		x.t.Fatal(err)
	}
	return out
}

// do runs a step once, and compares its output with the page.
func (x *terminal) do(s step) error {
	x.t.Helper()
	out, err := x.try(s.script)
	if s.shows == nil {
		x.t.Logf("$ %s\n%s", s.script, out)
		return err
	}
	if missing := s.lacks(out); missing != "" { // a status exits with code 2 when the cluster does not serve
		return fmt.Errorf("%s does not show %q:\n%s", s.script, missing, out)
	}
	return nil
}

// eventually is testwait.Within for checks that start processes, which are too costly to run ten
// times a second.
func eventually(t testing.TB, check func() error) {
	t.Helper()
	testwait.Within(t, 2*time.Minute, func() error {
		err := check()
		if err != nil {
			time.Sleep(400 * time.Millisecond)
		}
		return err
	})
}

// paced leaves the processor to other tests between the requests of a load, in the short size.
func paced(do func(context.Context, int, int) error) func(context.Context, int, int) error {
	return func(ctx context.Context, worker, i int) error {
		if testsize.Short() && !sleep.For(ctx, 50*time.Millisecond) {
			return ctx.Err()
		}
		return do(ctx, worker, i)
	}
}
