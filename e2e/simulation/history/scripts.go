package main

import (
	"errors"
	"slices"
	"time"
)

// scripts are short histories in which one checker fails unless the product has a certain
// protection.
var scripts = map[string]func(*world){
	"G1": func(w *world) {
		c := w.buildSmall()
		w.writeRegister(c.leader(), registerNames[0])
		time.Sleep(time.Second)
		lagging := w.isolateFollower(c)
		w.insist("write", c.leader().probe)
		w.writeRegister(c.leader(), registerNames[0])
		w.readRegister(lagging, registerNames[0])
	},
	"G2": func(w *world) {
		c := w.buildSmall()
		for _, n := range c.nodes() { // so that only the ledger is in the journal alone
			n.stop()
			n.start()
			w.awaitHealth()
		}
		for range 20 {
			w.appendToLedger(c.leader())
		}
		w.checkDurability()
	},
	"G3": func(w *world) {
		w.buildSmall()
		for range 3 {
			w.order()()
		}
	},
	"G4": func(w *world) {
		c := w.buildSmall()
		w.leaseAccount(c.anyNode(), time.Minute)
		w.leaseAccount(c.anyNode(), time.Minute)
		w.leaseAccount(c.anyNode(), 3*time.Second) // the leader looks at all leases when it ends
		c.leader().skew.Store(int64(time.Hour))
		time.Sleep(time.Minute + 2*expiryDelay)
		w.accounts.checkExpired()
	},
	"G5": func(w *world) {
		w.appendToLedger(w.buildSmall().leader())
		w.checkDisks()
	},
	"G6": func(w *world) {
		w.appendToLedger(w.buildSmall().leader())
		w.checkDisks()
	},
	"G7": func(w *world) {
		w.buildSmall()
		w.openShop()
		i := w.shop.issuers[0]
		restore := raise(&w.outside.losses)
		w.insist("rotate", func() error { return w.beginRotation(i) })
		w.insist("see the issuer change", func() error {
			if _, changes := i.state(); changes == 0 {
				return errors.New("not yet")
			}
			defer raise(&w.outside.hangs)()
			w.cancelRotation(i)
			w.checkIssuer(i)
			return nil
		})
		restore()
		w.checkRotationsEnd()
		w.checkIssuer(i)
	},
	"G8": func(w *world) {
		c := w.buildSmall()
		for _, verifies := range []bool{false, true} {
			c.rekey(verifies)
			c.checkGenerations()
		}
	},
	"G9": func(w *world) {
		w.buildSmall()
		w.revertQuorum()
	},
}

func (w *world) buildSmall() *cluster {
	w.build(minNodes, 1, false)
	return w.primary.Load()
}

func (w *world) isolateFollower(c *cluster) *node {
	leader := c.leader()
	followers := slices.DeleteFunc(c.nodes(), func(n *node) bool { return n == leader })
	how, _ := w.separate(followers[:1], append(followers[1:], leader))
	w.note(topicFault, "partition %s", how)
	return followers[0]
}
