package main

import (
	"context"
	"errors"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/upgrade"
)

// procedure is an operator's work during faults. Afterward, if not nil, runs once the clusters are
// healthy again.
type procedure func(w *world) (afterward func())

var procedures = []procedure{
	(*world).changeMembers, (*world).replaceMember, (*world).rekey, (*world).seal, (*world).rotateKey,
	(*world).order, (*world).restore, (*world).transferLeadership,
}

// historyLength is how long new episodes begin.
const historyLength = 3 * time.Minute

// runRandom runs one episode after the other.
func (w *world) runRandom() {
	w.plan = w.drawPlan()
	hasFollower := w.chance(0.15)
	w.build(pick(w, []int{3, 3, 3, 3, 4, 4, 5, 5, 6, 7}), 1+w.below(3), hasFollower)
	if hasFollower {
		w.plan.procedures = append(w.plan.procedures, (*world).failOver, (*world).failOver)
	}
	if w.chance(0.3) {
		w.openShop()
		w.plan.procedures = append(w.plan.procedures, (*world).rollOut)
		w.repeat(10*time.Second, w.rotate)
		w.repeat(3*time.Second, func() { w.checkIssuer(pick(w, w.shop.issuers)) })
	}
	w.beginWork()
	revert, reverting := w.backUpNode(), pick(w, []float64{0, 0, 0.4})
	for time.Since(start) < historyLength {
		if w.plan.format < upgrade.NewestFormat && w.chance(0.5) {
			w.episode((*world).upgradeNodes)
		} else {
			w.episode(pick(w, w.plan.procedures))
		}
		if w.chance(reverting) {
			revert()
			revert = w.backUpNode()
		}
	}
	w.checkRotationsEnd()
	w.stopWork()
	w.checkDurability()
	if w.chance(0.25) {
		w.checkLeasesEnd()
	}
	// G1 to G4 do not hold across these two, so they come last.
	if hasFollower {
		w.promoteByForce()
	} else if w.chance(0.4) {
		w.revertQuorum()
	}
	w.checkDisks()
}

func (w *world) beginWork() {
	for range 2 {
		w.repeat(2*time.Second, func() { w.writeRegister(w.anyNode(), pick(w, registerNames)) })
		w.repeat(time.Second, func() { w.readRegister(w.anyNode(), pick(w, registerNames)) })
		w.repeat(2*time.Second, func() { w.appendToLedger(w.anyNode()) })
	}
	w.repeat(20*time.Second, w.revokeToken)
	w.repeat(4*time.Second, func() { w.leaseAccount(w.anyNode(), w.between(3*time.Second, 30*time.Second)) })
	w.repeat(time.Second, w.accounts.checkExpired)
	w.watchProgress()
}

func (w *world) stopWork() {
	w.endWork()
	w.workers.Wait()
}

// transferLeadership moves the leadership a few times, and repeats a request that has failed.
func (w *world) transferLeadership() (afterward func()) {
	c := pick(w, w.clusters)
	var to string // the cluster chooses
	for range 1 + w.below(8) {
		n := c.anyNode()
		_, err := n.operator.Sys().TransferLeadership(context.Background(), &conclavev1.TransferLeadershipRequest{NodeId: to})
		w.note(topicOperator, "transfer the leadership to %q through %s: %s", to, n, result(err))
		if err == nil {
			w.count("work", "transfer of leadership")
		}
		if err == nil || errors.Is(err, client.ErrPrecondition) {
			to = c.anyNode().name
			w.pause()
		}
	}
	return nil
}

// checkDisks ends the nodes without warning, and reads what they leave.
func (w *world) checkDisks() {
	for _, c := range w.clusters {
		c.each((*node).kill)
	}
	w.checkAudit()
	w.checkPlaintext()
}
