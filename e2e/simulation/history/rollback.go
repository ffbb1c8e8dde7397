package main

import (
	"errors"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
)

// G9: an old disk ends in catching up, or in a hold.

func (w *world) backUpOneNode() map[*node]string {
	n := w.victimIn(pick(w, w.clusters))
	w.note(topicFault, "backup of %s", n)
	return map[*node]string{n: n.backUp()}
}

// revertNodes follows the manual: one node at a time, in a healthy cluster, and none that was
// removed.
func (w *world) revertNodes(backups map[*node]string) {
	for n, backup := range backups {
		if n.isLeaving.Load() {
			continue
		}
		w.weather.disturb()
		n.awaitWrite()
		n.revert(backup)
		w.count("fault", "reverted disk")
		w.note(topicFault, "reverted disk of %s", n)
		w.pause()
		n.start()
		w.weather.calm()
		w.insistFor("G9", "see "+n.name+" catch up", n.cluster.checkHealth)
		w.awaitHealth()
	}
}

// revertQuorum lets a quorum with old disks start a second history, and then meet the first.
func (w *world) revertQuorum() {
	defer w.weather.beginOutage()()
	c := w.primary.Load()
	var f family
	var voters []*node
	w.insist("create tokens", func() (err error) { f, err = w.newFamily(); return err })
	w.insist("list the voters", func() (err error) { voters, err = c.listVoters(); return err })
	quorum := shuffled(w, voters)[:len(voters)/2+1]
	others := slices.DeleteFunc(c.nodes(), func(n *node) bool { return slices.Contains(quorum, n) })
	backups := map[*node]string{}
	for _, n := range quorum {
		backups[n] = n.backUp()
	}
	c.write("auth/token/revoke-accessor", fields{"accessor": f.accessor})
	w.awaitHealth() // each node has applied the revocation

	c.keys.holders.Lock()
	how, repair := w.separate(quorum, others)
	for _, n := range quorum {
		n.revert(backups[n])
	}
	c.startAll()
	w.count("fault", "reverted quorum")
	w.note(topicFault, "reverted disks of %v, and partition %s", quorum, how)
	w.insist("begin a second history", func() error {
		n := pick(w, quorum)
		return errors.Join(n.unseal(c.keys.candidates()[0]), n.probe())
	})
	c.keys.holders.Unlock()
	time.Sleep(w.between(0, 20*time.Second))
	repair()
	w.note(topicFault, "repaired: partition %s", how)

	time.Sleep(electionTime)
	for _, n := range c.nodes() {
		err := n.as(client.Config{Token: f.parent}, readProbe)
		w.note("G9", "read with the token that only the first history has revoked, at %s: %s", n, result(err))
		w.check("G9", err != nil, "%s serves the second history, %v after it could reach the first", n, electionTime)
	}
	hold := new(conclavev1.HoldResponse)
	err := pick(w, quorum).call("read", "sys/hold", nil, hold)
	w.check("G9", hold.Held && hold.Why != "", "the quorum serves no clients, but tells an operator of no hold: %v", err)
}
