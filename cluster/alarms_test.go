package cluster_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/internal/alarmid"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Operators ask one node how the cluster is. It shall not hide that the disk of another one is
// full. Commands take the name that the alarm has; it was the ID, which no command knows.
func TestLeaderKnowsOfOthersAlarms(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		other := c.Followers()[0]
		await := func(want bool) {
			t.Helper()
			testwait.Eventually(t, func() error {
				if a := fmt.Sprint(c.Leader().Alarms()); strings.Contains(a, "["+strings.TrimSuffix(other.ID, ".1")+" has its own alarms") != want {
					return fmt.Errorf("the leader's alarms are %s", a)
				}
				return nil
			})
		}
		// The leader has these too. They showed as one more alarm for each follower.
		other.Alarm(alarmid.SharesUnverified, "verify the shares")
		other.Alarm(alarmid.Rekey, "verify the new shares")
		other.Alarm("disk", "the disk is full")
		await(true)
		other.Alarm("disk", "")
		await(false)
	})
}

// While full disks stopped all writes, the leader said only that other nodes had alarms.
func TestLeaderNamesFullDisks(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var isFull atomic.Bool
		c := clustertest.New(t, 3, func(cfg *cluster.Config) {
			if cfg.ID == "n3.1" {
				cfg.Full = isFull.Load
			}
		})
		for _, want := range []bool{true, false} {
			isFull.Store(want)
			<-time.After(5 * time.Second)
			alarms := c.Leader().ActiveAlarms()
			if slices.ContainsFunc(alarms, func(a cluster.Alarm) bool { return a.ID == "disk/n3.1" }) != want {
				t.Errorf("full: %t, alarms: %v", want, alarms)
			}
		}
	})
}
