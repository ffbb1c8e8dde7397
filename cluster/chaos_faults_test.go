package cluster_test

import (
	"context"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/cluster/wire"
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
)

// faults begin, and last until the cluster is healed.
var faults = map[string]func(x *chaos, victim *clustertest.Node){
	"isolation":        func(x *chaos, v *clustertest.Node) { x.Net.Isolate(v.ID) },
	"pause":            func(x *chaos, v *clustertest.Node) { x.Pause(v) },
	"partition":        func(x *chaos, v *clustertest.Node) { x.Net.Partition(x.halves(v)) },
	"silent partition": func(x *chaos, v *clustertest.Node) { x.hold(x.halves(v)) },
	"one way, out":     func(x *chaos, v *clustertest.Node) { x.Net.Hold(wiretest.Lane{From: v.ID}) },
	"one way, in":      func(x *chaos, v *clustertest.Node) { x.Net.Hold(wiretest.Lane{To: v.ID}) },
	"ring":             (*chaos).ring,
	"flapping":         (*chaos).flap,
	"delay, out":       func(x *chaos, v *clustertest.Node) { x.Net.Delay(wiretest.Lane{From: v.ID}, x.upTo(800)) },
	"delay, in":        func(x *chaos, v *clustertest.Node) { x.Net.Delay(wiretest.Lane{To: v.ID}, x.upTo(800)) },
	"distance":         (*chaos).spread,
	"stalled log":      (*chaos).stallLog,
	"clock jump":       func(x *chaos, v *clustertest.Node) { x.walls.set(x.jump(), v) },
	"all clocks jump":  func(x *chaos, _ *clustertest.Node) { x.walls.set(x.jump(), x.Nodes...) },
	"kill":             func(x *chaos, v *clustertest.Node) { x.Kill(v) },
	"stop":             func(x *chaos, v *clustertest.Node) { x.Stop(v) },
	"transfer":         func(_ *chaos, v *clustertest.Node) { go v.Transfer(context.Background(), "") },
}

// strike lets a fault hit a node, mostly the leader. One fault in three lasts into the next.
func (x *chaos) strike(fault func(*chaos, *clustertest.Node)) {
	victim := x.Nodes[x.random.IntN(len(x.Nodes))]
	if i := slices.IndexFunc(x.Nodes, (*clustertest.Node).IsLeader); i >= 0 && x.random.IntN(3) > 0 {
		victim = x.Nodes[i]
	}
	fault(x, victim)
	<-time.After(x.upTo(5000))
	x.mu.Lock()
	x.Start(victim)
	x.mu.Unlock()
	if x.random.IntN(3) > 0 {
		x.heal()
		<-time.After(x.upTo(1500))
	}
}

// heal leaves a network that takes a little time, as real ones do. Raft may send something without
// a pause for ever, and time would stand still.
func (x *chaos) heal() {
	x.Net.Heal()
	x.Net.Delay(wiretest.Lane{}, 100*time.Microsecond)
	x.walls.set(0, x.Nodes...)
}

func (x *chaos) upTo(milliseconds int) time.Duration {
	return time.Duration(x.random.IntN(milliseconds)) * time.Millisecond
}

// jump is between two seconds and an hour, ahead or back.
func (x *chaos) jump() time.Duration {
	return 2 * time.Second << x.random.IntN(12) * time.Duration(1-2*x.random.IntN(2))
}

// shuffled returns all ids, that of the victim first.
func (x *chaos) shuffled(victim *clustertest.Node) []string {
	ids := []string{victim.ID}
	for _, i := range x.random.Perm(len(x.Nodes)) {
		if x.Nodes[i] != victim {
			ids = append(ids, x.Nodes[i].ID)
		}
	}
	return ids
}

// halves has the victim in the smaller one, perhaps with replicas that would make it a majority if
// they counted.
func (x *chaos) halves(victim *clustertest.Node) (a, b []string) {
	ids := x.shuffled(victim)
	size := 2 + x.random.IntN(len(ids)/2-1)
	return ids[:size], ids[size:]
}

// hold drops nothing and tells nobody: what the groups send each other waits.
func (x *chaos) hold(a, b []string) (release func()) {
	var releases []func()
	for _, from := range a {
		for _, to := range b {
			releases = append(releases, x.Net.Hold(wiretest.Lane{From: from, To: to}), x.Net.Hold(wiretest.Lane{From: to, To: from}))
		}
	}
	return func() {
		for _, release := range releases {
			release()
		}
	}
}

// ring lets each voter reach its two neighbours alone, so that each sees another majority. Three
// voters would all be neighbours, so their ring has a gap.
func (x *chaos) ring(victim *clustertest.Node) {
	ids := slices.DeleteFunc(x.shuffled(victim), isReplica)
	for i := range ids {
		x.Net.Cut(ids[i], ids[(i+2)%len(ids)])
		if len(ids) == 3 {
			return
		}
	}
}

func (x *chaos) flap(victim *clustertest.Node) {
	a, b := x.halves(victim)
	for range 6 {
		release := x.hold(a, b)
		<-time.After(x.upTo(2500))
		release()
		<-time.After(x.upTo(400))
	}
}

// spread gives each direction of each link a delay of its own.
func (x *chaos) spread(*clustertest.Node) {
	for _, from := range x.Nodes {
		for _, to := range x.Nodes {
			x.Net.Delay(wiretest.Lane{From: from.ID, To: to.ID}, x.upTo(120))
		}
	}
}

// stallLog keeps entries from a replica and from the victim, while they hear of read indexes.
func (x *chaos) stallLog(victim *clustertest.Node) {
	for _, id := range []string{victim.ID, "r1.1"} {
		x.Net.Hold(wiretest.Lane{To: id, Protocol: wire.Messages})
		x.Net.Hold(wiretest.Lane{To: id, Protocol: wire.Messages + "+zstd"})
	}
}
