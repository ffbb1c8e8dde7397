//go:build accept && linux

package sites

import (
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/e2e/harness/wan"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// TestRoundTripsOfAWrite compares the writes of one client beside the leader with and without a
// distance to the other voters. Without one, a write costs the syncs and the computing alone.
func TestRoundTripsOfAWrite(t *testing.T) {
	testsize.Alone(t)
	needsNamespaces(t)
	const distance = 80 * time.Millisecond
	b := newBed(t, layout{voters: threeSites.voters}, harness.Build{})
	east := b.Sites[0]
	kv := b.Client(b.leadFrom(east)).KV("")
	write := func() error {
		_, err := kv.Put(t.Context(), "one", client.Bytes(make([]byte, 256)))
		return err
	}
	count := testsize.Rounds(200, 10)
	syncs := mean(timed(t, count, write))
	for _, s := range b.Network.Others(east) {
		b.SetRoundTrip(east, s, distance)
	}
	trip := b.roundTrip(east, b.Sites[1])
	took := timed(t, count, write)
	trips := func(d time.Duration) float64 { return float64(d-syncs) / float64(trip) }
	// A write that comes after a pause may find other messages under way.
	var paused []time.Duration
	for i := range count / 2 {
		<-time.After(distance + time.Duration(i*37%100)*time.Millisecond)
		paused = append(paused, timed(t, 1, write)...)
	}
	if fastest := load.Quantile(took, 0); fastest < distance {
		t.Errorf("a write was acknowledged after %v, before another site could have it", fastest)
	}
	harness.Figure(t, fmt.Sprintf("the mean of %d writes of one client beside the leader of 2+2+1 voters, minus the same without distance", count), "1.1 round trips",
		"beyond %v of syncs and computing, a write takes %.2[3]f round trips of %[2]v right after another (p99 %.2[4]f), and %.2f after a pause (p99 %.2f)",
		syncs.Round(10*time.Microsecond), trip.Round(100*time.Microsecond),
		trips(mean(took)), trips(load.Quantile(took, .99)), trips(mean(paused)), trips(load.Quantile(paused, .99)))
}

// roundTrip measures a link by an echo over TCP: timers make it a little slower than it was set.
func (b *bed) roundTrip(from, to *wan.Site) time.Duration {
	l, err := to.Listen(to.Address(200) + ":0")
	if err != nil {
		b.t.Fatal(err)
	}
	defer l.Close()
	go func() {
		if c, err := l.Accept(); err == nil {
			_, _ = io.Copy(c, c)
			_ = c.Close()
		}
	}()
	c, err := from.Dial(b.t.Context(), l.Addr().String())
	if err != nil {
		b.t.Fatal(err)
	}
	defer c.Close()
	return load.Quantile(timed(b.t, testsize.Rounds(21, 3), func() (err error) {
		one := make([]byte, 1)
		if _, err = c.Write(one); err == nil {
			_, err = c.Read(one)
		}
		return err
	}), .5)
}

// timed returns how long each of so many calls in a row has taken.
func timed(t *testing.T, count int, call func() error) (took []time.Duration) {
	t.Helper()
	for range count {
		began := time.Now()
		if err := call(); err != nil {
			t.Fatal(err)
		}
		took = append(took, time.Since(began))
	}
	return took
}

func mean(all []time.Duration) (sum time.Duration) {
	for _, d := range all {
		sum += d
	}
	return sum / time.Duration(len(all))
}
