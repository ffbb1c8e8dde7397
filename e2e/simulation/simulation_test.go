//go:build accept && linux

// Package simulation runs the program in ./history: whole clusters in virtual time, under random
// faults and work. Each history has a process of its own.
package simulation

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/simulation/outcome"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

type history struct {
	outcome.Outcome
	cpu time.Duration
	// dir has the disks, the logs and the whole history, if a checker has failed.
	dir string
}

// run disables the protection off, if that is not empty.
func run(t *testing.T, off string, args ...string) (h history, err error) {
	if h.dir, err = os.MkdirTemp("/dev/shm", "conclave-simulation-"); err != nil {
		return h, err
	}
	command := exec.CommandContext(t.Context(), harness.Simulation(t), append(args, "-dir", h.dir)...)
	command.Env = append(os.Environ(), "CONCLAVE_OFF="+off, "GOMAXPROCS=1", "GOGC=1600", "GOMEMLIMIT=1GiB")
	var stderr bytes.Buffer
	command.Stderr = &stderr
	out, err := command.Output()
	if err = cmp.Or(err, json.Unmarshal(out, &h.Outcome)); err != nil {
		return h, fmt.Errorf("history %v in %s: %w\n%s%s", args, h.dir, err, out, &stderr)
	}
	h.cpu, h.Account = command.ProcessState.UserTime()+command.ProcessState.SystemTime(), h.Account+stderr.String()
	if h.Violated == "" || off != "" {
		err = os.RemoveAll(h.dir)
	}
	return h, err
}

// protections has one for each checker.
var protections = map[string]string{
	"G1": "read-index", "G2": "journal-replay", "G3": "cutoff", "G4": "cluster-time", "G5": "audit-before-response",
	"G6": "sealing", "G7": "cancel-asks-issuer", "G8": "rekey-verification", "G9": "divergence-hold",
}

func TestEachCheckerCanFail(t *testing.T) {
	t.Parallel()
	for _, checker := range slices.Sorted(maps.Keys(protections)) {
		t.Run(checker, func(t *testing.T) {
			h, err := run(t, "", "-script", checker)
			if err != nil || h.Violated != "" {
				t.Fatalf("with all protections: %v\n%sThe rest is in %s.", err, h.Account, h.dir)
			}
			if h, err = run(t, protections[checker], "-script", checker); err != nil || h.Violated != checker {
				t.Errorf("without %s, the violation is %q: %v\n%s", protections[checker], h.Violated, err, h.Account)
			}
		})
	}
}

// timeVariable is how long new histories begin in a full run.
const timeVariable = "CONCLAVE_SIMULATE"

func TestRandomHistories(t *testing.T) {
	testsize.Alone(t)
	harness.Simulation(t)
	patience, err := time.ParseDuration(cmp.Or(os.Getenv(timeVariable), "20m"))
	if err != nil {
		t.Fatalf("%s: %v", timeVariable, err)
	}
	length, processes := "20m", runtime.NumCPU()
	if testsize.Short() {
		length, processes, patience = "10m", 1, 0
	}
	var (
		mu      sync.Mutex
		total   history
		seeds   atomic.Uint64
		running sync.WaitGroup
	)
	seeds.Store(testsize.Seed(t))
	began := time.Now()
	for range processes {
		running.Go(func() {
			for isFirst := true; isFirst || time.Since(began) < patience && !t.Failed(); isFirst = false {
				seed := fmt.Sprint(seeds.Add(1))
				h, err := run(t, "", "-seed", seed, "-length", length)
				if err != nil {
					t.Error(err)
				} else if h.Violated != "" {
					t.Errorf("the history of seed %s violates %s:\n%sThe rest is in %s.", seed, h.Violated, h.Account, h.dir)
				}
				mu.Lock()
				total.Add(h.Outcome)
				total.cpu += h.cpu
				mu.Unlock()
			}
		})
	}
	running.Wait()
	t.Log(total.summary())
	if !t.Failed() {
		total.checkCoverage(t, patience >= minCovering)
	}
}

// minCovering is the shortest run in which everything must occur.
const minCovering = 10 * time.Minute

func (h history) hours() float64 { return float64(h.Seconds) / 3600 }

func (h history) summary() string {
	var text strings.Builder
	fmt.Fprintf(&text, "%.1f simulated hours, %.2f for each CPU minute; writes succeeded in %d%% of them\n",
		h.hours(), h.hours()/h.cpu.Minutes(), 100*h.Serving/max(h.Seconds, 1))
	for _, key := range slices.Sorted(maps.Keys(h.Counts)) {
		fmt.Fprintf(&text, "%10d  %s\n", h.Counts[key], key)
	}
	return text.String()
}

// always is what each history has, and sometimes is the rest.
var always, sometimes = map[string]string{
	"work":  "write,read,lease",
	"check": "G1,G2,G4,G5,G6,G7,progress",
}, map[string]string{
	"fault": "kill,restart,kill of all nodes,partition,one-way partition,broken link,delay,clock jump,stalled disk,full disk," +
		"broken follower link,hanging issuer,lost issuer responses,reverted disk,reverted quorum,join,removal",
	"work": "revocation,lease revocation,rotation,canceled rotation,turn,rollout,rekey,canceled rekey,seal,key rotation,order,restore," +
		"failover,forced promotion,transfer of leadership",
	"check": "G3,G8,G9,progress under faults",
}

func (h history) checkCoverage(t *testing.T, isLong bool) {
	expected := []map[string]string{always}
	if isLong {
		expected = append(expected, sometimes)
		if 2*h.Serving < h.Seconds || 4*h.Counts["work write"] < h.Seconds {
			t.Error("the clusters were mostly down or idle")
		}
	}
	for _, kinds := range expected {
		for kind, names := range kinds {
			for name := range strings.SplitSeq(names, ",") {
				if h.Counts[kind+" "+name] == 0 {
					t.Errorf("no history had the %s %q", kind, name)
				}
			}
		}
	}
}

// It reports how long they need, and fails only if that is more than a nightly run has for each.
func TestRandomHistoriesNoticeAMissingProtection(t *testing.T) {
	testsize.Bench(t)
	const maxHistories = 12
	for _, checker := range slices.Sorted(maps.Keys(protections)) {
		t.Run(checker, func(t *testing.T) {
			t.Parallel()
			var total history
			for seed := range maxHistories {
				h, err := run(t, protections[checker], "-seed", fmt.Sprint(seed), "-length", "20m")
				if err != nil {
					t.Fatal(err)
				}
				if total.Add(h.Outcome); h.Violated != "" {
					t.Logf("without %s, %s fails after %d simulated minutes", protections[checker], h.Violated, total.Seconds/60)
					return
				}
			}
			t.Errorf("%.1f simulated hours without %s have no violation", total.hours(), protections[checker])
		})
	}
}
