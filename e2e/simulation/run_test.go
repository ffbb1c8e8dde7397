//go:build accept && linux

// Package simulation runs the program in ./history: whole clusters in virtual time, under random
// faults and work. Each history has a process of its own.
package simulation

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/simulation/outcome"
)

type history struct {
	outcome.Outcome
	cpu time.Duration
	// dir has the disks, the logs and the whole history, if a checker has failed.
	dir string
}

// hangTime ends a history in which a goroutine spins. Nothing in its process can preempt that.
const hangTime = 20 * time.Minute

// run disables the protection off, if that is not empty. A panic or a hang is the violation
// "crash".
func run(t *testing.T, off string, args ...string) (h history, err error) {
	program := harness.Simulation(t)
	if h.dir, err = os.MkdirTemp("/dev/shm", "conclave-simulation-"); err != nil {
		return h, err
	}
	ctx, cancel := context.WithTimeout(t.Context(), hangTime)
	defer cancel()
	command := exec.CommandContext(ctx, program, append(args, "-dir", h.dir)...)
	command.Env = []string{"CONCLAVE_OFF=" + off, "GOMAXPROCS=1", "GOGC=off"}
	command.Cancel = func() error { return command.Process.Signal(syscall.SIGQUIT) }
	var stderr bytes.Buffer
	command.Stderr = &stderr
	out, err := command.Output()
	if command.ProcessState == nil {
		return h, err
	}
	if err := cmp.Or(err, json.Unmarshal(out, &h.Outcome)); err != nil {
		h.Violated, h.Account = "crash", fmt.Sprintf("%v\n%.8000s%.8000s\n", err, out, &stderr)
	}
	h.cpu = command.ProcessState.UserTime() + command.ProcessState.SystemTime()
	if h.Violated == "" || off != "" {
		return h, os.RemoveAll(h.dir)
	}
	return h, nil
}

// runSeed fails the test at a violation.
func runSeed(t *testing.T, seed uint64) history {
	h, err := run(t, "", "-seed", fmt.Sprint(seed))
	if err != nil {
		t.Error(err)
	} else if h.Violated != "" {
		t.Errorf("`make simulate SEED=%d` violates %s:\n%sThe rest is in %s.", seed, h.Violated, h.Account, h.dir)
	}
	return h
}

func expectSameTrace(t *testing.T, seed uint64, first history) {
	if again := runSeed(t, seed); again.Trace != first.Trace {
		t.Errorf("seed %d has the traces %s and %s; compare two runs of the program with -events", seed, first.Trace, again.Trace)
	}
}
