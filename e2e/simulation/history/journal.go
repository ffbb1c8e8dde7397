package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/conclave-secrets/conclave/e2e/simulation/outcome"
)

// The topics of the journal besides the checkers G1 to G9.
const (
	topicFault    = "fault"
	topicOperator = "operator"
	progress      = "progress"
)

// journal has the history for a reader, and the counts.
type journal struct {
	// beats counts simulated seconds, for the watchdog.
	beats atomic.Int64

	mu      sync.Mutex
	file    *bufio.Writer
	lines   []line
	outcome outcome.Outcome
}

type line struct{ topic, text string }

func newJournal(dir string) *journal {
	file := mustHave(os.Create(filepath.Join(dir, "history.txt")))
	return &journal{file: bufio.NewWriter(file), outcome: outcome.Outcome{Counts: map[string]int{}}}
}

// stamp has the format of the times in the nodes' logs.
func stamp(t time.Time) string { return t.UTC().Format("15:04:05.000") }

func (j *journal) note(topic, format string, args ...any) {
	text := fmt.Sprintf("%s %-8s %s\n", stamp(time.Now()), topic, fmt.Sprintf(format, args...))
	j.mu.Lock()
	defer j.mu.Unlock()
	_, _ = j.file.WriteString(text) // end reports a failure
	j.lines = append(j.lines, line{topic, text})
}

func (j *journal) count(kind, name string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.outcome.Counts[kind+" "+name]++
}

// tick counts a simulated second.
func (j *journal) tick(isServing bool) {
	j.beats.Add(1)
	j.mu.Lock()
	defer j.mu.Unlock()
	j.outcome.Seconds++
	if isServing {
		j.outcome.Serving++
	}
}

// check counts an evaluation, and ends the history unless it holds.
func (j *journal) check(checker string, holds bool, format string, args ...any) {
	j.count("check", checker)
	if !holds {
		j.violate(checker, format, args...)
	}
}

func (j *journal) violate(checker, format string, args ...any) {
	j.note(checker, "VIOLATION: "+format, args...)
	j.end(checker, j.excerpt(checker))
}

// excerpt returns the last faults and procedures, and the last events of a checker.
func (j *journal) excerpt(checker string) string {
	j.mu.Lock()
	defer j.mu.Unlock()
	left := map[string]int{topicFault: 20, topicOperator: 20, checker: 20}
	var texts []string
	for _, l := range slices.Backward(j.lines) {
		if left[l.topic] > 0 {
			left[l.topic]--
			texts = append(texts, l.text)
		}
	}
	slices.Reverse(texts)
	return strings.Join(texts, "")
}

// end prints the outcome, and exits without waiting for the nodes.
func (j *journal) end(violated, account string) {
	j.mu.Lock()
	j.outcome.Violated, j.outcome.Account = violated, account
	must(j.file.Flush())
	must(json.NewEncoder(os.Stdout).Encode(j.outcome))
	pprof.StopCPUProfile()
	syscall.Exit(0) // package testing forbids os.Exit
}

// watchVirtualTime runs outside the bubble. Virtual time stands still while a goroutine spins, or
// waits for something real.
func (j *journal) watchVirtualTime() {
	for {
		before := j.beats.Load()
		time.Sleep(5 * time.Minute)
		if j.beats.Load() == before {
			_ = pprof.Lookup("goroutine").WriteTo(os.Stderr, 2)
			j.end(progress, j.excerpt(progress)+"virtual time stands still; the goroutines are in the error output\n")
		}
	}
}
