//go:build accept && linux

// Package restore measures what it costs to read a snapshot.
package restore

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// TestMemoryOfVerifyAndRestore measures what `snapshot verify` and `kv restore` add to
// the CLI and to the leader, for snapshots of 10,000 and of 100,000 secrets.
//
// Method: a cluster of one node gets secrets of 256 random bytes and saves a snapshot. One secret
// is purged. Before each command the node is restarted and unsealed, so that it has no memory left
// over from the load or from the other command. RssAnon of both processes is sampled every 2 ms
// while the command runs. The leader's figure is its peak minus its value just before the command,
// garbage included. The CLI's figure is its whole peak.
func TestMemoryOfVerifyAndRestore(t *testing.T) {
	testsize.Bench(t)
	c := harness.Start(t, harness.Options{Nodes: 1})
	var figures []string
	written := 0
	for _, secrets := range []int{10_000, 100_000} {
		fill(t, c, written, secrets)
		written = secrets
		file := filepath.Join(t.TempDir(), "snapshot")
		c.Run("", "operator", "snapshot", "save", file)
		c.Run("", "kv", "metadata", "purge", "secret/app/7", "--yes")
		for _, args := range [][]string{{"operator", "snapshot", "verify", file}, {"kv", "restore", "--from", file, "secret/app/7"}} {
			c.Nodes[0].Stop()
			c.Nodes[0].Start()
			c.Unseal()
			c.AwaitReady()
			name := fmt.Sprintf("%s of %d secrets", strings.Join(args[:2], " "), secrets)
			name = strings.Replace(name, "operator snapshot", "verify", 1)
			cli, leader := measure(t, c, args)
			figures = append(figures, fmt.Sprintf("%s: CLI %d MiB, leader %d MiB", name, cli, leader))
		}
		c.Run("", "kv", "get", "secret/app/7")
	}
	harness.Figure(t, "peak RssAnon, sampled every 2 ms, of the CLI and of a restarted single node beyond its value before the command; values of 256 bytes",
		"64 MiB each", "%s", strings.Join(figures, "; "))
}

// fill writes the secrets with the numbers from first up to end.
func fill(t *testing.T, c *harness.Cluster, first, end int) {
	const writers = 64
	secrets := c.Client().KV("secret")
	var all sync.WaitGroup
	for w := range writers {
		all.Go(func() {
			for i := first + w; i < end && !t.Failed(); i += writers {
				value := make([]byte, 256)
				_, _ = rand.Read(value)
				if _, err := secrets.Put(t.Context(), fmt.Sprint("app/", i), client.Bytes(value)); err != nil {
					t.Error(err)
				}
			}
		})
	}
	if all.Wait(); t.Failed() {
		t.FailNow()
	}
}

// measure runs a command, and returns its peak and the growth of the leader in MiB.
func measure(t *testing.T, c *harness.Cluster, args []string) (cli, leader int) {
	var output bytes.Buffer
	command := exec.CommandContext(t.Context(), harness.Binary(t, harness.Build{}), args...)
	command.Env, command.Stdout, command.Stderr = c.Environment(), &output, &output
	before := anonymousKiB(c.Nodes[0].PID())
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	exited := make(chan error, 1)
	go func() { exited <- command.Wait() }()
	for samples := time.Tick(2 * time.Millisecond); ; {
		cli, leader = max(cli, anonymousKiB(command.Process.Pid)), max(leader, anonymousKiB(c.Nodes[0].PID()))
		select {
		case <-samples:
		case err := <-exited:
			if err != nil || before == 0 || cli == 0 || bytes.Contains(output.Bytes(), []byte("no cluster")) {
				t.Fatalf("%v was not measured: %v\n%s", args, err, &output)
			}
			return (cli + 1023) >> 10, (max(leader-before, 0) + 1023) >> 10
		}
	}
}

// anonymousKiB returns RssAnon of a process, or 0 if it has exited.
func anonymousKiB(pid int) (n int) {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(status), "RssAnon:")
	_, _ = fmt.Sscan(rest, &n)
	return n
}
