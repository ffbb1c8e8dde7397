//go:build accept && linux

// Package clients runs clients of Vault's API, unchanged, against a cluster of processes. They know
// VAULT_ADDR, VAULT_CACERT and VAULT_TOKEN; the address is a load balancer's.
//
// A client is a folder with two programs. Its flows do what Vault's documentation says, and end.
// Its steady work writes and reads without a pause until the file $STOP is there, and prints a line
// for each round that is done; meanwhile nodes are killed.
package clients

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

type program struct {
	name          string
	flows, steady []string
}

// programs returns the clients that need only Go and curl.
func programs(t *testing.T) []program {
	vault, bao, helpers := build(t, "vault", ""), build(t, "openbao", overlay(t)), build(t, "helpers", "")
	return []program{
		{"vault/api", goTest(vault, "-test.skip=^TestSteady$"), goTest(vault, "-test.run=^TestSteady$")},
		{"vault/api/auth", goTest(helpers), nil},
		{"openbao/api", goTest(bao, "-test.skip=^TestSteady$"), goTest(bao, "-test.run=^TestSteady$")},
		{"curl", []string{"curl/flows"}, []string{"curl/steady"}},
	}
}

// heavyPrograms builds consul-template and installs the clients for Node.js.
func heavyPrograms(t *testing.T) []program {
	dir := t.TempDir()
	run(t, "consul-template", "go", "build", "-o", filepath.Join(dir, "consul-template"), "github.com/hashicorp/consul-template")
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	needNodePackages(t)
	return []program{
		{"consul-template", []string{"consul-template/flows"}, []string{"consul-template/steady"}},
		{"node-vault", []string{"node", "node/node-vault.mjs"}, []string{"node", "node/node-vault.mjs", "steady"}},
		{"hashi-vault-js", []string{"node", "node/hashi-vault-js.mjs"}, []string{"node", "node/hashi-vault-js.mjs", "steady"}},
	}
}

func goTest(binary string, args ...string) []string {
	return append([]string{binary, "-test.v", "-test.count=1", "-test.parallel=8"}, args...)
}

// build makes a program of the tests in a folder of golang.
func build(t *testing.T, folder, overlay string) string {
	binary := filepath.Join(t.TempDir(), folder+".test")
	run(t, "golang", "go", "test", "-c", "-overlay="+overlay, "-o", binary, "./"+folder)
	return binary
}

// overlay adds the files of package vault to package openbao, with OpenBao's client for Vault's.
func overlay(t *testing.T) string {
	dir, replace := t.TempDir(), map[string]string{}
	files, err := filepath.Glob("golang/vault/*_test.go")
	if err != nil || len(files) == 0 {
		t.Fatal("package vault is missing", err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		text = bytes.Replace(text, []byte("package vault\n"), []byte("package openbao\n"), 1)
		text = bytes.Replace(text, []byte(`"github.com/hashicorp/vault/api"`), []byte(`"github.com/openbao/openbao/api/v2"`), 1)
		changed := filepath.Join(dir, filepath.Base(file))
		if err := os.WriteFile(changed, text, 0o600); err != nil {
			t.Fatal(err)
		}
		place, err := filepath.Abs("golang/openbao/shared_" + filepath.Base(file))
		if err != nil {
			t.Fatal(err)
		}
		replace[place] = changed
	}
	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "overlay.json")
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func run(t *testing.T, folder string, args ...string) {
	t.Helper()
	c := exec.Command(args[0], args[1:]...)
	c.Dir = folder
	if out, err := c.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// environment is all that the clients are told.
func environment(t *testing.T, c *harness.Cluster) []string {
	authority := filepath.Join(c.Dir, "authority.pem")
	if err := os.WriteFile(authority, c.Config().CA, 0o600); err != nil {
		t.Fatal(err)
	}
	return append(os.Environ(), "VAULT_ADDR="+c.Balanced(), "VAULT_CACERT="+authority, "VAULT_TOKEN="+c.RootToken)
}

func command(args, env []string) *exec.Cmd {
	c := exec.Command(args[0], args[1:]...)
	if strings.Contains(args[0], "/") && !filepath.IsAbs(args[0]) {
		c = exec.Command("./"+args[0], args[1:]...)
	}
	c.Env = env
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return c
}

func TestClients(t *testing.T) {
	t.Parallel()
	useClients(t, programs(t))
}

func TestHeavyClients(t *testing.T) {
	testsize.FullOnly(t, "it builds consul-template and installs npm packages")
	useClients(t, heavyPrograms(t))
}

// useClients runs the flows of the clients, and then their steady work while leaders are killed.
func useClients(t *testing.T, all []program) {
	cluster := harness.Start(t, harness.Options{})
	env := environment(t, cluster)
	passed := flows(t, all, env)
	kills, rounds, pause := 0, 0, time.Duration(0)
	t.Run("kill -9", func(t *testing.T) { kills, rounds, pause = carryOn(t, cluster, all, env) })
	if !t.Failed() {
		harness.Report(t, "these clients, unchanged, pass their flows on three nodes, and carry on when a node is killed",
			"%d clients pass %d flows; %d times kill -9 of the leader in %d rounds, none of which failed; the longest took %.1f s",
			len(all), passed, kills, rounds, pause.Seconds())
	}
}

// flows runs the flows of all clients side by side, and returns how many have passed.
func flows(t *testing.T, all []program, env []string) int64 {
	var passed atomic.Int64
	t.Run("flows", func(t *testing.T) {
		for _, p := range all {
			t.Run(p.name, func(t *testing.T) {
				t.Parallel()
				if out, err := command(p.flows, env).CombinedOutput(); err != nil {
					t.Errorf("%v\n%s", err, out)
				} else {
					passed.Add(int64(max(1, strings.Count(string(out), "\n--- PASS"))))
				}
			})
		}
	})
	return passed.Load()
}

// worker is a client at its steady work.
type worker struct {
	name    string
	command *exec.Cmd
	output  bytes.Buffer
	done    atomic.Int64
	over    atomic.Bool
	longest time.Duration // of a round
	ended   chan error
}

func start(t *testing.T, p program, env []string) *worker {
	w := &worker{name: p.name, command: command(p.steady, env), ended: make(chan error, 1)}
	out, err := w.command.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	w.command.Stderr = w.command.Stdout
	if err := w.command.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		last := time.Now()
		for lines := bufio.NewScanner(out); lines.Scan(); {
			if !strings.HasPrefix(lines.Text(), "round ") {
				fmt.Fprintln(&w.output, lines.Text())
				continue
			}
			if w.done.Add(1) > 1 {
				w.longest = max(w.longest, time.Since(last))
			}
			last = time.Now()
		}
		w.over.Store(true)
		w.ended <- w.command.Wait()
	}()
	return w
}

// carryOn kills the leader while all clients work, and wants each of them to go on.
func carryOn(t *testing.T, c *harness.Cluster, all []program, env []string) (kills, rounds int, longest time.Duration) {
	stop := filepath.Join(t.TempDir(), "stop")
	env = append(env, "STOP="+stop)
	var workers []*worker
	for _, p := range all {
		if p.steady != nil {
			workers = append(workers, start(t, p, env))
		}
	}
	for range testsize.Rounds(4, 1) {
		await(t, workers, 5)
		leader := c.Leader()
		leader.Kill()
		kills++
		await(t, workers, 10)
		leader.Start()
		c.AwaitReady()
	}
	await(t, workers, 5)
	if err := os.WriteFile(stop, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, w := range workers {
		if err := <-w.ended; err != nil {
			t.Errorf("%s: %v\n%s", w.name, err, w.output.Bytes())
		}
		t.Logf("%s did %d rounds, the longest in %v", w.name, w.done.Load(), w.longest)
		rounds += int(w.done.Load())
		longest = max(longest, w.longest)
	}
	return kills, rounds, longest
}

// await waits until each client has done some more rounds. One that has failed is not waited for.
func await(t *testing.T, workers []*worker, more int64) {
	t.Helper()
	before := map[*worker]int64{}
	for _, w := range workers {
		before[w] = w.done.Load()
	}
	testwait.Within(t, 3*time.Minute, func() error {
		for _, w := range workers {
			if !w.over.Load() && w.done.Load() < before[w]+more {
				return fmt.Errorf("%s does not go on", w.name)
			}
		}
		return nil
	})
}
