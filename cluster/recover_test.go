package cluster_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// The last node of a cluster goes on alone, with all that it has, and takes in others again.
func TestRecoverALostMajority(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		c.Write(put("x", "1"))
		survivor, lost := c.Leader(), c.Followers()
		expect(t, lost[0], "x", "1")
		for _, n := range lost {
			c.Kill(n)
		}
		<-time.After(10 * time.Second)
		before, err := survivor.Position()
		if err != nil {
			t.Fatal(err)
		}
		alone := put("y", "recovered")
		for _, n := range lost {
			alone.Changes = append(alone.Changes, fsm.Change{Name: fsm.Open("members/" + n.ID)})
		}
		if err := survivor.Recover(t.Context(), before, alone); err != nil {
			t.Fatal(err)
		}
		await(t, c, survivor.ID)
		expect(t, survivor, "x", "1")
		expect(t, survivor, "y", "recovered")
		if after, err := survivor.Position(); err != nil || !after.After(before) {
			t.Errorf("the log went to %v, and goes to %v: %v", before, after, err)
		}
		c.Write(put("x", "2"))
		c.Join("n4.1")
		c.Join("n5.1")
		await(t, c, survivor.ID, "n4.1", "n5.1")
		expect(t, c.Nodes[4], "x", "2")

		soon, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := c.Leader().Recover(soon, before, put("x", "3")); err == nil {
			t.Error("a leader with a majority was recovered")
		}
	})
}
