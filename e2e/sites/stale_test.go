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
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/e2e/harness/wan"
)

const (
	// A round of about 1 s is calm if the host of a virtual machine has withheld at most this share
	// of the processors' time. With more, a p99 tells of the host.
	calmSteal              = 0.01
	calmRounds, mostRounds = 24, 400
)

// samples are the times of stale reads: of one after the other, and of one every 8 ms. In such
// pauses the processors go to sleep; empty shows what waking them costs a call that does nothing.
type samples struct {
	busy, paced, empty []time.Duration
	rounds             int
	ticks, stolen      float64
}

func (s *samples) add(o samples) {
	*s = samples{append(s.busy, o.busy...), append(s.paced, o.paced...), append(s.empty, o.empty...), s.rounds + o.rounds, s.ticks + o.ticks, s.stolen + o.stolen}
}

func (s samples) String() string {
	if s.rounds == 0 {
		return "no rounds"
	}
	p99 := func(all []time.Duration) time.Duration { return load.Quantile(all, .99).Round(10 * time.Microsecond) }
	return fmt.Sprintf("%v, with pauses %v (/healthz %v; %d rounds, CPU steal %.1f %%)", p99(s.busy), p99(s.paced), p99(s.empty), s.rounds, 100*s.stolen/s.ticks)
}

type staleTimes struct{ calm, all samples }

func (s staleTimes) within(limit time.Duration) bool {
	return s.calm.rounds >= calmRounds && max(load.Quantile(s.calm.busy, .99), load.Quantile(s.calm.paced, .99)) <= limit
}

func (s staleTimes) String() string {
	return fmt.Sprintf("in calm rounds %v, in all %v", s.calm, s.all)
}

// readWhileCutOff cuts a site off while the others write, and reads at its
// replica. The nodes of the other sites get only the processor time that is left over: in a real
// layout they have machines of their own.
func (w *writers) readWhileCutOff(s *wan.Site) staleTimes {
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
	var times staleTimes
	tick := time.Tick(4 * time.Millisecond)
	for times.calm.rounds < calmRounds && times.all.rounds < mostRounds {
		ticksBefore, stolenBefore := processorTime(w.t)
		round := samples{busy: timed(w.t, 700, read), rounds: 1}
		for range 100 {
			<-tick
			round.paced = append(round.paced, timed(w.t, 1, read)...)
			<-tick
			round.empty = append(round.empty, timed(w.t, 1, nothing)...)
		}
		ticks, stolen := processorTime(w.t)
		round.ticks, round.stolen = ticks-ticksBefore, stolen-stolenBefore
		if times.all.add(round); round.stolen <= calmSteal*round.ticks {
			times.calm.add(round)
		}
	}
	if elsewhere.Done() == 0 || len(elsewhere.Failures()) > 0 {
		w.t.Errorf("the other sites have taken %d writes meanwhile: %v", elsewhere.Done(), elsewhere.Failures())
	}
	w.t.Logf("%d stale reads in %s while it is cut off and the others take %d writes: p50 %v, p99 %v", len(times.all.busy)+len(times.all.paced), s.Name, elsewhere.Done(), load.Quantile(times.all.busy, .5), times)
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
