package main

import (
	"time"
)

// These scripts repeat the faults that random histories have found.

// A leader was removed, and all nodes restarted before it had resigned. It won the election, found
// no unsealed successor, and rejected the key shares because it was removed.
func removeLeaderBeforeColdStart(w *world) {
	w.build(minNodes+1, 1, false)
	c := w.primary
	defer w.weather.beginOutage()()
	leader := c.leader
	go c.remove(leader)
	w.await(w.working, trigger{transition: "transferring leadership"})
	c.restartWithLeader(leader)
	w.awaitHealth()
}

// After a failed sync, Linux still shows the lost data. The next process continued the audit log
// after it, and a later power loss left a hole.
func restartAfterFailedAuditSync(w *world) {
	c := w.buildSmall()
	n := c.followers()[0]
	time.Sleep(3 * time.Second)
	for range 20 { // several pages of records
		w.readRegister(n, registerNames[0])
	}
	repair := raise(&n.device.failingSyncs, 100)
	<-n.process.ended
	repair()
	w.awaitHealth()
	for range 20 {
		w.appendToLedger(c.leader)
	}
	w.checkDurability()
	w.checkDisks()
}

// A follower stored the first entries after a snapshot, but the leader did not get its response.
// The follower rejected them the second time, and got the same snapshot forever.
func loseResponseAfterSnapshot(w *world) {
	w.plan.sizes = map[string]int64{"snapshot threshold": 50, "snapshot interval": int64(time.Second), "trailing entries": 1}
	c := w.buildSmall()
	defer w.weather.beginOutage()()
	n := c.followers()[0]
	n.kill()
	for range 50 {
		w.insist("write", c.leader.probe)
	}
	time.Sleep(3 * time.Second)
	w.insist("write", c.leader.probe)
	n.start()
	w.await(w.working, trigger{transition: "entries stored", node: n})
	w.network.cut(link{n.ip, c.leader.ip})()
	time.Sleep(electionTime)
	w.awaitHealth()
}
