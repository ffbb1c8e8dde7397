//go:build accept && linux

package compat

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// elsewhere are the commands that run nodes of their own.
var elsewhere = []string{"dev", "server"}

// forPrograms matches command lines whose output is meant for programs.
var forPrograms = regexp.MustCompile(` (-o (json|yaml|env)|--field|--raw)\b`)

// The CLI of a release and a program on its Go SDK print the same with today's nodes as with its
// own. Today's CLI takes the same command lines, exits with the same codes, and prints at least the
// same for programs.
func TestCommandsOfTheRelease(t *testing.T) {
	t.Parallel()
	each(t, built(), func(t *testing.T, r release) {
		old, today := r.build(), harness.Build{}
		lines := r.lines(t, "commands.txt")
		if !testsize.Short() { // a released binary gains no commands
			hasEachCommand(t, r, lines)
		}
		terminals := []*terminal{newTerminal(t, r, old, old), newTerminal(t, r, old, today), newTerminal(t, r, today, today)}
		terminals[1].rejectsSnapshots = r.format >= 4 && r.format < member.NewestFormat // earlier releases do not check the format
		corrected := r.corrections(t)
		var printed [3][]string
		var runs sync.WaitGroup
		for i, at := range terminals {
			var allowed []correction
			if i == 1 { // the released CLI with today's nodes
				allowed = corrected
			}
			runs.Go(func() { printed[i] = at.runAll(lines, allowed) })
		}
		runs.Wait()

		for i, line := range lines {
			was := reworded(t, printed[0][i])
			differs := func(with, is string) {
				if !slices.ContainsFunc(corrected, func(c correction) bool { return c.allows(line, "output", was, is) }) {
					t.Errorf("%s (release -, %s +):\n%s", line, with, cmp.Diff(was, is))
				}
			}
			if is := reworded(t, printed[1][i]); is != was {
				differs("today's nodes", is)
			}
			if (line[0] == '!' || forPrograms.MatchString(line)) && !within(fields(was), fields(reworded(t, printed[2][i]))) {
				differs("today's CLI", printed[2][i])
			}
		}
	})
}

// Today's CLI reported an endpoint that the server is too old for as a missing mount.
func TestFirstReleaseAndTodaysCommands(t *testing.T) {
	t.Parallel()
	testsize.FullOnly(t, "it builds release 0.1.0")
	c := harness.Start(t, harness.Options{Nodes: 1, Build: releases[0].build()})
	env := append(c.Environment(), "PATH="+filepath.Dir(harness.Binary(t, harness.Build{}))+":"+os.Getenv("PATH"))
	for line, want := range map[string]string{
		"! conclave audit search secret/app": "is older than this command",
		"! conclave read sys/mistyped":       "sys/mistyped",
		"conclave operator upgrade-check":    "after the upgrade to ",
	} {
		if out, err := shell(t, c.Dir, env, line); err != nil || !strings.Contains(out, want) {
			t.Errorf("%s: %v; want %q in:\n%s", line, err, want, out)
		}
	}
}

// A server of 0.4.0 denies the routes that it lacks, which today's CLI reported as a denial.
func TestCommandsThatNeedANewerServer(t *testing.T) {
	t.Parallel()
	testsize.FullOnly(t, "it builds release 0.4.0")
	c := harness.Start(t, harness.Options{Nodes: 1, Build: harness.Build{Commit: harness.Release04}})
	env := append(c.Environment(), "PATH="+filepath.Dir(harness.Binary(t, harness.Build{}))+":"+os.Getenv("PATH"))
	const app = " --app web/shop --env dev"
	if out, err := shell(t, c.Dir, env, "conclave app create web/shop; conclave env set KEY=value"+app); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, command := range []string{"leaked KEY --yes", "inspect KEY", "annotate KEY --setting", "set --file PEM=text"} {
		if out, err := shell(t, c.Dir, env, "! conclave env "+command+app); err != nil || !strings.Contains(out, "upgrade the server") {
			t.Errorf("env %s: %v\n%s", command, err, out)
		}
	}
}

// A route that exists only in the root namespace is no reason to upgrade the server.
func TestCommandsInANamespaceOfTheRelease(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1, Build: releases[len(releases)-1].build()})
	env := append(c.Environment(), "PATH="+filepath.Dir(harness.Binary(t, harness.Build{}))+":"+os.Getenv("PATH"))
	if out, err := shell(t, c.Dir, env, "conclave namespace create team"); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if out, err := shell(t, c.Dir, env, "! conclave --namespace team checklist"); err != nil || !strings.Contains(out, "sys/checklist") {
		t.Errorf("%v; want the server's error in:\n%s", err, out)
	}
}

func hasEachCommand(t *testing.T, r release, lines []string) {
	for _, c := range harness.Commands(t, harness.Binary(t, r.build())) {
		used := func(line string) bool { return strings.Contains(line, "conclave "+c) }
		if !slices.Contains(elsewhere, c) && !slices.ContainsFunc(lines, used) {
			t.Errorf("%s lacks 'conclave %s'", r.file("commands.txt"), c)
		}
	}
}

// fields sorts the lines of an output and drops their commas, since fields may be added and moved.
func fields(output string) string {
	all := strings.Split(strings.ReplaceAll(output, ",\n", "\n"), "\n")
	slices.Sort(all)
	return strings.Join(all, "\n") + "\n"
}

// terminal runs command lines against nodes that wait for their setup.
type terminal struct {
	t    *testing.T
	name string
	dir  string
	env  []string
	own  *strings.Replacer // hides what is particular to this cluster
	// shell runs a command line, and returns both of its outputs.
	shell func(t testing.TB, dir string, env []string, line string) (string, error)

	// A rehearsal or an export opens a snapshot with the CLI's version, which must not misread a
	// newer storage format.
	rejectsSnapshots bool
}

func newTerminal(t *testing.T, r release, cli, nodes harness.Build) *terminal {
	c := harness.New(t, harness.Options{Nodes: 5, Build: nodes})
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	at := &terminal{t: t, shell: shell, dir: filepath.Join(c.Dir, "work"), name: "CLI " + version(cli) + ", nodes " + version(nodes)}
	at.env = append(c.Environment(), "PATH="+filepath.Dir(harness.Binary(t, cli))+":"+os.Getenv("PATH"),
		"IP1="+c.Nodes[0].Address, "SDK="+harness.Program(t, r.commit, "testdata/sdk.go"), "RECIPIENT="+key.Recipient().String())
	for _, n := range c.Nodes {
		at.env = append(at.env, strings.ToUpper(n.ID)+"="+n.Dir, fmt.Sprintf("PID_%s=%d", strings.ToUpper(n.ID), n.PID()))
	}
	own := []string{c.Dir, "DIR"}
	if r.host != "" {
		s := startServices(t, anyHost(), newAccounts)
		at.env = append(at.env, "REDIS_HOST="+s.host, "REDIS_PORT="+redisPort, "WEBHOOK="+s.url(webPort))
		own = append(own, s.url(webPort), "WEBHOOK")
		if r.systems {
			s.startStores(nil)
			for store, name := range map[string]string{"aws": "original", "azure": "original", "infisical": "/original"} {
				s.stores[store].Set(name, "from-the-store")
			}
			at.env = append(at.env, "SERVICES="+s.host)
			c.Nodes[0].Configure(fmt.Sprintf("seal \"file\" { path = %q }", filepath.Join(at.dir, "seal.key")))
		}
	}
	at.own = strings.NewReplacer(own...)
	if err := os.Mkdir(at.dir, 0o700); err != nil {
		t.Fatal(err)
	}
	return at
}

func version(b harness.Build) string {
	if b.Commit == "" {
		return "of today"
	}
	return "of " + b.Commit
}

// runAll returns what each line prints, with what differs from cluster to cluster hidden. Errors
// may be reworded, so a failure is represented by its exit code.
func (at *terminal) runAll(lines []string, corrected []correction) (printed []string) {
	for _, line := range lines {
		line, fails := strings.CutPrefix(line, "! ")
		line, varies := strings.CutPrefix(line, "~ ")
		out, err := at.shell(at.t, at.dir, at.env, line)
		if at.rejectsSnapshots && (strings.Contains(line, "snapshot rehearse") || strings.Contains(line, "snapshot export")) {
			if err == nil || !strings.Contains(out, "the snapshot has storage format") {
				at.t.Errorf("%s: %s: %v; want a rejection of the format:\n%s", at.name, line, err, out)
			}
			err = nil
		}
		text := gaps.ReplaceAllString(hidden.ReplaceAllString(measured.ReplaceAllString(at.own.Replace(out), ""), "<other>"), "  ")
		if fails != (err != nil) && !slices.ContainsFunc(corrected, func(c correction) bool { return c.allows(line, "status", nil, nil) }) {
			at.t.Errorf("%s: %s: %v\n%s", at.name, line, err, text)
		}
		switch {
		case err != nil:
			text = err.Error()
		case varies:
			text = ""
		}
		printed = append(printed, text)
	}
	return printed
}

// shell runs a command line and returns both of its outputs.
func shell(t testing.TB, dir string, env []string, line string) (string, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	c := exec.CommandContext(ctx, "bash", "-c", line)
	c.Dir, c.Env = dir, env
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	c.Cancel = func() error { return syscall.Kill(-c.Process.Pid, syscall.SIGKILL) }
	out, err := c.CombinedOutput()
	return string(out), err
}

var (
	hidden = regexp.MustCompile(made.String() + "|" + moments.String() + `|\b0\.\d+\.0-dev[+.\w]*|127\.\d+\.\d+\.\d+|\b[0-9a-f]{16,}\b|\d{4}-\d\d-\d\d \d\d:\d\d(:\d\d)? UTC|\b(\d+[dhms])+\b|\b1\.\d+\b|incarnation"?: \d+|([Ff]ormat +|"format": )\d+`)
	// measured is missing until the leader has timed a round trip, or the nodes have reported a
	// read.
	measured = regexp.MustCompile(`,?\n *(?:"?round_trip_ms"?: [\d.]+|"last_read": "[^"]*")`)
	gaps     = regexp.MustCompile(`   +`) // as wide as what is hidden beside them
)
