//go:build accept && linux

package sites

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/e2e/harness/wan"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// staleRounds is the number of rounds of about a second. All of them are reported.
const staleRounds = 60

// samples are the times of stale reads: of one after the other, and of one every 8 ms. In such
// pauses the processors go to sleep; empty shows what waking them costs a call that does nothing.
type samples struct {
	busy, paced, empty []time.Duration
	ticks, stolen      float64
}

func (s samples) String() string {
	p99 := func(all []time.Duration) time.Duration { return load.Quantile(all, .99).Round(10 * time.Microsecond) }
	return fmt.Sprintf("%v, with pauses %v (/healthz %v; CPU steal %.1f %%)", p99(s.busy), p99(s.paced), p99(s.empty), 100*s.stolen/s.ticks)
}

// TestStaleReadLatency times stale reads in a site that is cut off.
func TestStaleReadLatency(t *testing.T) {
	testsize.Bench(t)
	needsNamespaces(t)
	w := newWriters(newBed(t, threeSites, harness.Build{}))
	times := w.readWhileCutOff(w.Sites[2])
	w.heal()
	w.mustKeep()
	harness.Figure(t, fmt.Sprintf("all of %d rounds of 700 reads in a row and 100 reads 8 ms apart, at a replica that is cut off; the other sites write, at idle priority", staleRounds),
		"p99 2ms", "stale reads: p99 %v", times)
}

// readWhileCutOff cuts a site off while the others write, and reads at its
// replica. The nodes of the other sites get only the processor time that is left over: in a real
// layout they have machines of their own.
func (w *writers) readWhileCutOff(s *wan.Site) samples {
	nodes := w.nodesIn(s)
	replica := nodes[len(nodes)-1]
	kv := w.staleReader(replica, `max_stale = "1h"`)
	web := &http.Client{Transport: &http.Transport{DialContext: replica.Dial}}
	defer web.CloseIdleConnections()
	w.must("write", "secret/data/app", fields{"data": fields{"password": "before the cut"}})
	w.awaitLevel()
	w.Isolate(s)
	cut := time.Now()
	w.scheduleOthers(s, unix.SCHED_IDLE)
	defer w.scheduleOthers(s, unix.SCHED_NORMAL)
	elsewhere := load.Start(1, w.in[w.Network.Others(s)[0]].Do)
	defer elsewhere.Stop()
	read := func() error {
		ctx, cancel := context.WithTimeout(client.WithStale(w.t.Context(), time.Hour), 10*time.Second)
		defer cancel()
		least := time.Since(cut)
		secret, err := kv.Get(ctx, "app")
		if err == nil && secret.Age < least {
			err = fmt.Errorf("an answer %v after the cut says that it is %v old", least, secret.Age)
		}
		return err
	}
	nothing := func() error {
		r, err := web.Get(replica.Telemetry() + "/healthz")
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, r.Body)
		return errors.Join(err, r.Body.Close())
	}
	var times samples
	tick := time.Tick(4 * time.Millisecond)
	ticksBefore, stolenBefore := processorTime(w.t)
	for range staleRounds {
		times.busy = append(times.busy, timed(w.t, 700, read)...)
		for range 100 {
			<-tick
			times.paced = append(times.paced, timed(w.t, 1, read)...)
			<-tick
			times.empty = append(times.empty, timed(w.t, 1, nothing)...)
		}
	}
	ticks, stolen := processorTime(w.t)
	times.ticks, times.stolen = ticks-ticksBefore, stolen-stolenBefore
	if elsewhere.Done() == 0 || len(elsewhere.Failures()) > 0 {
		w.t.Errorf("the other sites have taken %d writes meanwhile: %v", elsewhere.Done(), elsewhere.Failures())
	}
	w.t.Logf("%d stale reads in %s while it is cut off and the others take %d writes: p50 %v, p99 %v", len(times.busy)+len(times.paced), s.Name, elsewhere.Done(), load.Quantile(times.busy, .5), times)
	return times
}

// scheduleOthers sets the scheduling policy of the nodes outside of a site.
func (b *bed) scheduleOthers(s *wan.Site, policy uint32) {
	for _, n := range b.Nodes {
		if n.Site == s {
			continue
		}
		threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", n.PID()))
		if err != nil {
			b.t.Fatal(err)
		}
		for _, thread := range threads {
			id, _ := strconv.Atoi(thread.Name())
			if err := unix.SchedSetAttr(id, &unix.SchedAttr{Policy: policy}, 0); err != nil && err != unix.ESRCH {
				b.t.Fatal(err)
			}
		}
	}
}

// processorTime returns the ticks of all processors so far, and those in which the host of a
// virtual machine ran something else.
func processorTime(t *testing.T) (all, stolen float64) {
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		t.Fatal(err)
	}
	for _, field := range strings.Fields(string(text))[1:9] { // steal is the eighth
		stolen, _ = strconv.ParseFloat(field, 64)
		all += stolen
	}
	return all, stolen
}
