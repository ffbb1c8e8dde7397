package main

import (
	"time"
)

// These scripts repeat the faults that random histories and the tests of fitness have found.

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

// A follower had an entry that its leader was still syncing, and the entry before it only in a
// snapshot. It rejected each request without entries, and got that snapshot until the sync ended.
func syncSlowlyAfterSnapshot(w *world) {
	w.plan.sizes = map[string]int64{"snapshot threshold": 1, "snapshot interval": int64(100 * time.Millisecond), "trailing entries": 0}
	c := w.buildSmall()
	c.leader.device.delay = 900 * time.Millisecond
	for range 10 {
		w.insist("write", c.leader.probe)
	}
}

// A follower applied entries while its responses were delayed, and then got an older snapshot. It
// skipped those entries afterward, and lost their writes once it led.
func sendOlderSnapshot(w *world) {
	w.plan.sizes = map[string]int64{"snapshot threshold": 3, "snapshot interval": int64(10 * time.Millisecond), "trailing entries": 0}
	c := w.buildSmall()
	for range 60 { // the log must be compacted just past the first entry without a response
		time.Sleep(time.Second / 5)
		repair := w.network.drop(link{c.followers()[0].ip, c.leader.ip})
		for range 4 + w.below(4) {
			w.writeRegister(c.leader, registerNames[0])
			time.Sleep(30 * time.Millisecond)
		}
		repair()
	}
	w.awaitHealth()
}

// leaveUncommittedTail kills all nodes, and returns a former leader whose log has uncommitted
// entries beyond the new leader's snapshot.
func leaveUncommittedTail(w *world, c *cluster) (former *node) {
	w.insist("write", c.leader.probe)
	time.Sleep(time.Second) // a node keeps its log back to the snapshot before the last
	former = c.leader
	var repairs []func()
	for _, n := range c.followers() {
		repairs = append(repairs, w.network.drop(link{former.ip, n.ip}), w.network.drop(link{n.ip, former.ip}))
	}
	go w.writeBurst()
	w.await(w.working, trigger{transition: "elected"})
	time.Sleep(time.Second)
	c.each((*node).kill)
	all(repairs)()
	return former
}

// A former leader installed a snapshot, and restarted before it had discarded its uncommitted
// entries. It then rejected all new entries, and got the same snapshot forever.
func restartWithUncommittedTail(w *world) {
	w.plan.sizes = map[string]int64{"snapshot threshold": 1, "snapshot interval": int64(100 * time.Millisecond), "trailing entries": 0}
	c := w.buildSmall()
	defer w.weather.beginOutage()()
	former := leaveUncommittedTail(w, c)
	clear(w.plan.sizes) // no later snapshot may hide the fault
	c.each((*node).start)
	w.await(w.working, trigger{transition: "snapshot installed", node: former})
	former.kill()
	former.start()
	w.awaitHealth()
}

// A former leader began its own snapshot during the installation of a newer one, and kept its
// uncommitted entries.
func overtakeOwnSnapshotWithTail(w *world) {
	w.plan.sizes = map[string]int64{"snapshot threshold": 1, "snapshot interval": int64(100 * time.Millisecond), "trailing entries": 0}
	c := w.buildSmall()
	defer w.weather.beginOutage()()
	former := leaveUncommittedTail(w, c)
	clear(w.plan.sizes) // no later snapshot of the leader may hide the fault
	for _, n := range c.nodes() {
		if n != former {
			n.start()
		}
	}
	time.Sleep(time.Second)
	w.plan.sizes = map[string]int64{"snapshot threshold": 1, "snapshot interval": int64(time.Second), "trailing entries": 1000}
	former.start()
	w.await(w.working, trigger{transition: "snapshot installation", node: former})
	former.device.delay = time.Second // its own snapshot begins meanwhile
	w.await(w.working, trigger{transition: "snapshot installed", node: former})
	former.device.delay = 0
	w.awaitHealth()
}

// When all disks became slow, the leader noticed it first and handed over. The voters then needed
// longer for a vote than an election lasts, and the cluster stayed without a leader.
func slowDownAllDisks(w *world) {
	c := w.buildSmall()
	c.each(func(n *node) { n.device.delay = 1200 * time.Millisecond })
	for range 50 { // only the leader syncs for these
		w.readRegister(c.leader, registerNames[0])
		time.Sleep(repairNoticed)
	}
	for range 10 {
		w.insist("write", c.leader.probe)
	}
}
