package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/client"
)

// ledger has secrets that are written once. G2 looks for them on each node, and G5 for the audit
// records of their requests.
type ledger struct {
	created int
	entries []entry
}

// entry is an acknowledged write.
type entry struct {
	path, value  string
	acknowledged time.Time
	// read is when the audit records of a read must have been synced, or zero.
	read time.Time
}

func (l *ledger) all() []entry {
	return slices.Clone(l.entries)
}

func (w *world) appendToLedger(n *node) {
	l := &w.ledger
	l.created++
	e := entry{path: fmt.Sprint("ledger/", l.created), value: w.newValue()}
	_, err := n.operator.KV("").Put(context.Background(), e.path, client.Object(fields{"value": e.value}))
	w.note("G2", "write of %s at %s: %s", e.path, n, result(err))
	if err != nil {
		return
	}
	e.acknowledged = time.Now()
	w.reach(n.cluster.leader, writeAcknowledged)
	if n.cluster.anyNode().readAndAwaitAudit(e.path) {
		e.read = time.Now()
	}
	l.entries = append(l.entries, e)
}

// auditSyncTime is the 50 ms of G5, and the time of the syncs that can come before.
const auditSyncTime = 50*time.Millisecond + 2*repairNoticed

// readAndAwaitAudit reports whether a read has succeeded, and the node has then had time to sync.
func (n *node) readAndAwaitAudit(path string) bool {
	p, changes := n.process, n.device.changes
	if _, err := n.operator.KV("").Get(context.Background(), path); err != nil || p == nil {
		return false
	}
	time.Sleep(auditSyncTime)
	hadHealthyDisk := n.device.faults == 0 && n.device.changes == changes
	return hadHealthyDisk && !p.isDead
}

// checkDurability cuts the power of all nodes, and then reads the ledger from each.
func (w *world) checkDurability() {
	c := w.primary
	defer w.weather.beginOutage()()
	c.cyclePower()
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
