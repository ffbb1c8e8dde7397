package main

import (
	"context"
	"sync"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// procedure is an operator's work during faults. Afterward, if not nil, runs once the clusters are
// healthy again.
type procedure func(w *world) (afterward func())

var procedures = []procedure{
	(*world).changeMembers, (*world).changeMembers, (*world).rekey, (*world).rekey, (*world).seal, (*world).rotateKey,
	(*world).order, (*world).restore, (*world).rollOut, (*world).failOver, (*world).failOver, (*world).transferLeadership,
}

// runRandom alternates between episodes of faults and calm.
func (w *world) runRandom(length time.Duration) {
	w.build(pick(w, []int{3, 3, 3, 4, 5, 5, 6, 7}), 1+w.below(3), w.seed%3 == 0) // each run has some with a follower
	w.openShop()
	w.beginWork()
	var backups map[*node]string
	for time.Since(start) < length {
		switch {
		case len(backups) == 0:
			backups = w.backUpOneNode()
		case w.chance(0.1):
			w.revertNodes(backups)
			backups = nil
		}
		w.episode()
		time.Sleep(w.between(5*time.Second, time.Minute))
	}
	w.checkRotationsEnd()
	w.stopWork()
	w.checkDurability()
	// G1 to G4 do not hold across these two, so they come last.
	if len(w.clusters) > 1 {
		w.promoteByForce()
	} else {
		w.revertQuorum()
	}
	w.checkDisks()
}

func (w *world) beginWork() {
	for range 2 {
		w.repeat(2*time.Second, func() { w.writeRegister(w.anyNode(), pick(w, registerNames)) })
		w.repeat(time.Second, func() { w.readRegister(w.anyNode(), pick(w, registerNames)) })
	}
	w.repeat(4*time.Second, func() { w.appendToLedger(w.anyNode()) })
	w.repeat(30*time.Second, w.revokeToken)
	w.repeat(6*time.Second, func() { w.leaseAccount(w.anyNode(), w.between(3*time.Second, time.Minute)) })
	w.repeat(time.Second, w.accounts.checkExpired)
	w.repeat(40*time.Second, w.rotate)
	w.repeat(3*time.Second, func() { w.checkIssuer(pick(w, w.shop.issuers)) })
	w.watchProgress()
}

func (w *world) stopWork() {
	w.endWork()
	w.workers.Wait()
}

// episode has up to three faults overlap with each other, and with a procedure.
func (w *world) episode() {
	w.weather.disturb()
	var operator, faulting sync.WaitGroup
	var afterward func()
	if w.chance(0.8) {
		operator.Go(func() {
			time.Sleep(w.between(0, 6*time.Second))
			afterward = pick(w, procedures)(w)
		})
	}
	for range 1 + w.below(3) {
		faulting.Go(func() {
			time.Sleep(w.between(0, 10*time.Second))
			w.injectFault()
		})
	}
	faulting.Wait()
	w.weather.calm()
	operator.Wait()
	w.awaitHealth()
	if afterward != nil {
		afterward()
	}
}

func (w *world) transferLeadership() (afterward func()) {
	n := pick(w, w.clusters).anyNode()
	_, err := n.operator.Sys().TransferLeadership(context.Background(), new(conclavev1.TransferLeadershipRequest))
	w.note(topicOperator, "transfer the leadership through %s: %s", n, result(err))
	if err == nil {
		w.count("work", "transfer of leadership")
	}
	return nil
}

// checkDisks ends the nodes without warning, and reads what they leave.
func (w *world) checkDisks() {
	for _, c := range w.clusters {
		c.killAll()
	}
	w.checkAudit()
	w.checkPlaintext()
}
