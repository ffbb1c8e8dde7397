package main

import (
	"errors"
	"fmt"
)

// A node stands in for the previous release by declaring its format, see member.OwnFormat.

// upgradeNodes restarts each node with a version that has the next storage format.
func (w *world) upgradeNodes() (afterward func()) {
	w.plan.format++
	for _, c := range w.clusters {
		for _, n := range shuffled(w, c.nodes()) {
			n.format = w.plan.format
			n.stop()
			n.start()
			w.note(topicOperator, "upgrade of %s", n)
			w.pause()
		}
	}
	w.insist("see the format rise", func() error {
		for _, n := range w.primary.nodes() {
			if status, err := n.status(); int64(status.GetFormat()) < w.plan.format {
				return errors.Join(err, fmt.Errorf("%s has %d", n, status.GetFormat()))
			}
		}
		return nil
	})
	w.count("work", "upgrade")
	return nil
}

// backUpVersion returns a function that restores the disk and the version of a node, after an
// upgrade. One such node is no quorum, so it must never serve.
func (w *world) backUpVersion(n *node) (restore func()) {
	backup, format, c := n.backUp(), n.format, n.cluster
	return func() {
		c.awaitEqualLogs()
		w.weather.disturb()
		n.revert(backup)
		n.format, c.outdated = format, n
		w.count("fault", "outdated member")
		w.note(topicFault, "reverted disk and version of %s", n)
		n.start()
		w.weather.calm()
		missed := c.applied
		w.insistFor(outdated, "see "+n.name+" store the log", func() error {
			if n.promised.last <= missed {
				return errors.Join(c.leader.probe(), fmt.Errorf("it ends at %d", n.promised.last))
			}
			return nil
		})
		w.awaitHealth()
	}
}

// upgradeOutdated follows the advice of the alarm.
func (w *world) upgradeOutdated() {
	for _, c := range w.clusters {
		if n := c.outdated; n != nil && !n.isLeaving {
			n.stop()
			n.format, c.outdated = w.plan.format, nil
			n.start()
			w.awaitHealth()
		}
	}
}
