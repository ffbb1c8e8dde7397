package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/client"
)

// ledger has secrets that are written once. G2 looks for them on each node, and G5 for the audit
// records of their requests.
type ledger struct {
	mu      sync.Mutex
	created int
	entries []entry
}

// entry is an acknowledged write.
type entry struct {
	path, value  string
	acknowledged time.Time
	wasRead      bool
}

func (l *ledger) all() []entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.entries)
}

func (w *world) appendToLedger(n *node) {
	l := &w.ledger
	l.mu.Lock()
	l.created++
	e := entry{path: fmt.Sprint("ledger/", l.created), value: w.newValue()}
	l.mu.Unlock()
	_, err := n.operator.KV("").Put(context.Background(), e.path, client.Object(fields{"value": e.value}))
	w.note("G2", "write of %s at %s: %s", e.path, n, result(err))
	if err != nil {
		return
	}
	e.acknowledged = time.Now()
	_, err = n.cluster.anyNode().operator.KV("").Get(context.Background(), e.path)
	e.wasRead = err == nil
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entries = append(l.entries, e)
}

// checkDurability kills all nodes, and then reads the ledger from each.
func (w *world) checkDurability() {
	c := w.primary.Load()
	defer w.weather.beginOutage()()
	w.note(topicFault, "kill of all nodes of %s", c)
	c.killAll()
	c.startAll()
	w.awaitHealth()
	for _, n := range c.nodes() {
		w.checkEntries("G2", n, w.ledger.all())
	}
}

func (w *world) checkEntries(checker string, n *node, entries []entry) {
	for batch := range slices.Chunk(entries, 50) {
		var paths []string
		for _, e := range batch {
			paths = append(paths, e.path)
		}
		var results []client.Result
		w.insist("read the ledger at "+n.name, func() (err error) {
			results, err = n.operator.KV("").BatchGet(context.Background(), paths...)
			return err
		})
		for i, e := range batch {
			r := results[i]
			w.check(checker, r.Err == nil && r.Secret.Field("value") == e.value,
				"%s lacks %s, whose write was acknowledged at %s: %v", n, e.path, stamp(e.acknowledged), r.Err)
		}
	}
}
