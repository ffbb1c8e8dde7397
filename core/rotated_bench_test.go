//go:build linux

package core_test

import (
	"context"
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

func processTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// What the leader pays to find what is due among 100,000 secrets under a policy. Its first look
// reads all of them, and is reported apart, as is what the process takes without the jobs.
func BenchmarkSurvey(b *testing.B) {
	s := setUp(b).unseal()
	s.op(engine.Write, "sys/rotation/policies/app", `{"path": "secret/*", "max_age": "90d", "rotator": "generate"}`)
	for folder := range 1000 {
		r := s.request(engine.Write, "", nil)
		r.Ops = nil
		for i := range 100 {
			r.Ops = append(r.Ops, core.Op{Verb: engine.Write, Path: fmt.Sprintf("secret/data/%d/%d", folder, i), Input: classed("first", conclavev1.Class_CLASS_PASSWORD)})
		}
		if _, err := s.do(r); err != nil {
			b.Fatal(err)
		}
	}
	debug.FreeOSMemory() // or the runtime would do so while idle time is measured
	ctx, cancel := context.WithCancel(b.Context())
	var jobs sync.WaitGroup
	defer jobs.Wait()
	defer cancel()
	used := func(during time.Duration) time.Duration {
		before := processTime(b)
		sleep.For(ctx, during)
		return processTime(b) - before
	}
	idle := 100 * used(10*time.Second).Seconds() / 10
	for _, job := range s.core.Jobs() {
		if strings.HasPrefix(job.Name, "rotation") {
			jobs.Go(func() { _ = job.Run(ctx, 1) })
		}
	}
	first, window := used(4*time.Second), time.Minute
	b.ReportMetric(100*used(window).Seconds()/window.Seconds()-idle, "percent-of-a-core")
	b.ReportMetric(idle, "percent-idle")
	b.ReportMetric(first.Seconds(), "s/first-look")
}

// What a write pays for policies. Writes to a namespace with policies and to one without take
// turns, and their medians count, as each waits for the disk.
func BenchmarkWriteUnderPolicy(b *testing.B) {
	b.Setenv("TMPDIR", "/dev/shm") // for the audit log: a disk varies by more than is to be measured
	s := setUp(b).unseal()
	both := [2]*stage{s.tenant("ruled"), s.tenant("plain")}
	for i := range 100 {
		both[0].op(engine.Write, fmt.Sprint("sys/rotation/policies/p", i), `{"path": "secret/*", "max_age": "90d", "rotator": "generate"}`)
	}
	var took [2][]time.Duration
	for round := 0; b.Loop(); round++ {
		for turn := range 2 {
			i, began := (turn+round)%2, time.Now()
			both[i].must(engine.Write, "secret/data/db", classed("first", conclavev1.Class_CLASS_PASSWORD))
			took[i] = append(took[i], time.Since(began))
		}
	}
	median := func(all []time.Duration) time.Duration { return slices.Sorted(slices.Values(all))[len(all)/2] }
	b.ReportMetric(float64(median(took[0])-median(took[1])), "ns/policies")
}
