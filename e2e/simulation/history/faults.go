package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/conclave-secrets/conclave/internal/sleep"
)

// fault begins, and returns its description and its repair. Repair is nil if it did not begin.
type fault func(w *world, c *cluster) (what string, repair func())

var faults = []struct {
	name   string
	weight int
	begin  fault
}{
	{"kill", 5, killNode},
	{"restart", 2, stopNode},
	{"kill of all nodes", 1, killCluster},
	{"partition", 4, partition},
	{"one-way partition", 3, dropOneWay},
	{"broken link", 2, breakOneLink},
	{"delay", 2, delayNode},
	{"clock jump", 2, skewClock},
	{"stalled disk", 2, stallDisk},
	{"full disk", 1, fillDisk},
	{"broken follower link", 1, separateClusters},
	{"hanging issuer", 1, func(w *world, _ *cluster) (string, func()) { return "", raise(&w.outside.hangs) }},
	{"lost issuer responses", 1, func(w *world, _ *cluster) (string, func()) { return "", raise(&w.outside.losses) }},
}

// injectFault has one random fault last for a while.
func (w *world) injectFault() {
	var choices []int
	for i, f := range faults {
		choices = append(choices, slices.Repeat([]int{i}, f.weight)...)
	}
	f, c := faults[pick(w, choices)], w.primary.Load()
	if w.chance(0.25) {
		c = pick(w, w.clusters)
	}
	what, repair := f.begin(w, c)
	if repair == nil {
		return
	}
	w.weather.change()
	w.count("fault", f.name)
	w.note(topicFault, "%s %s", f.name, what)
	time.Sleep(w.between(0, pick(w, []time.Duration{2 * time.Second, 15 * time.Second, 90 * time.Second})))
	w.weather.change()
	repair()
	w.note(topicFault, "repaired: %s %s", f.name, what)
}

// victimIn prefers the leader.
func (w *world) victimIn(c *cluster) *node {
	if w.chance(0.5) {
		return c.leader()
	}
	return c.anyNode()
}

// busyVictimIn is victimIn, but usually returns in the middle of a write.
func (w *world) busyVictimIn(c *cluster) *node {
	n := w.victimIn(c)
	if w.chance(0.7) {
		n.awaitWrite()
	}
	return n
}

func raise(count *atomic.Int32) (lower func()) {
	count.Add(1)
	return func() { count.Add(-1) }
}

func all(repairs []func()) func() {
	return func() {
		for _, repair := range repairs {
			repair()
		}
	}
}

func killNode(w *world, c *cluster) (string, func()) {
	n := w.busyVictimIn(c)
	n.kill()
	return n.name, n.start
}

func stopNode(w *world, c *cluster) (string, func()) {
	n := w.busyVictimIn(c)
	w.weather.change()
	w.note(topicFault, "SIGTERM for %s", n)
	defer w.weather.beginOutage()() // it counts as running until it has stopped
	n.stop()
	return n.name, n.start
}

func killCluster(w *world, c *cluster) (string, func()) {
	w.busyVictimIn(c)
	c.killAll()
	return "of " + c.String(), c.startAll
}

// separate breaks all links between two groups, with or without their knowledge.
func (w *world) separate(some, others []*node) (how string, repair func()) {
	var repairs []func()
	isSilent := w.chance(0.6)
	for _, a := range some {
		for _, b := range others {
			if isSilent {
				repairs = append(repairs, w.network.drop(link{a.ip, b.ip}), w.network.drop(link{b.ip, a.ip}))
			} else {
				repairs = append(repairs, w.network.cut(link{a.ip, b.ip}))
			}
		}
	}
	how = fmt.Sprint(some, " | ", others)
	if !isSilent {
		how += " with resets"
	}
	return how, all(repairs)
}

// split returns a victim with none, some or the datacenter of the other nodes, and the rest.
func (w *world) split(c *cluster) (some, others []*node) {
	victim := w.busyVictimIn(c)
	isWith := pick(w, []func(*node) bool{
		func(*node) bool { return false },
		func(*node) bool { return w.chance(0.4) },
		func(n *node) bool { return n.datacenter == victim.datacenter && len(c.datacenters) > 1 },
	})
	for _, n := range c.nodes() {
		if n == victim || isWith(n) {
			some = append(some, n)
		} else {
			others = append(others, n)
		}
	}
	return some, others
}

func partition(w *world, c *cluster) (string, func()) {
	if some, others := w.split(c); len(others) > 0 {
		return w.separate(some, others)
	}
	return "", nil
}

func dropOneWay(w *world, c *cluster) (string, func()) {
	from, to := w.split(c)
	if len(to) == 0 {
		return "", nil
	} else if w.chance(0.5) {
		from, to = to, from
	}
	var repairs []func()
	for _, a := range from {
		for _, b := range to {
			repairs = append(repairs, w.network.drop(link{a.ip, b.ip}))
		}
	}
	return fmt.Sprint("from ", from, " to ", to), all(repairs)
}

func breakOneLink(w *world, c *cluster) (string, func()) {
	if a, b := w.busyVictimIn(c), c.anyNode(); a != b {
		return w.separate([]*node{a}, []*node{b})
	}
	return "", nil
}

func separateClusters(w *world, _ *cluster) (string, func()) {
	if len(w.clusters) < 2 {
		return "", nil
	}
	return w.separate(w.clusters[0].nodes(), w.clusters[1].nodes())
}

func delayNode(w *world, c *cluster) (string, func()) {
	n, by := w.victimIn(c), w.between(time.Millisecond, pick(w, []time.Duration{harmlessDelay / 2, 2 * time.Second}))
	var repairs []func()
	for _, other := range c.nodes() {
		if other != n {
			repairs = append(repairs, w.network.delay(link{n.ip, other.ip}, by), w.network.delay(link{other.ip, n.ip}, by))
		}
	}
	return fmt.Sprint("of ", n, " by ", by.Round(time.Millisecond)), all(repairs)
}

func skewClock(w *world, c *cluster) (string, func()) {
	n := w.victimIn(c)
	if c.hasSkew.Swap(true) {
		return "", nil
	}
	most := pick(w, []time.Duration{10 * time.Second, time.Hour, 400 * 24 * time.Hour})
	by := w.between(-most, most).Round(time.Second)
	n.skew.Store(int64(by))
	return fmt.Sprint("of ", n, " by ", by), func() { n.skew.Store(0); c.hasSkew.Store(false) }
}

func stallDisk(w *world, c *cluster) (string, func()) {
	n := w.busyVictimIn(c)
	return "of " + n.name, raise(&n.stalls)
}

func fillDisk(w *world, c *cluster) (string, func()) {
	n := w.victimIn(c)
	return "of " + n.name, raise(&n.fills)
}

// outside has the faults of the systems that issue credentials.
type outside struct{ hangs, losses atomic.Int32 }

// await returns when the issuer responds, or the caller gives up.
func (o *outside) await(ctx context.Context) error {
	for o.hangs.Load() > 0 && sleep.For(ctx, time.Second/2) {
	}
	return ctx.Err()
}

// respond follows a change that the issuer has made.
func (o *outside) respond() error {
	if o.losses.Load() > 0 {
		return errors.New("the issuer's response was lost")
	}
	return nil
}
