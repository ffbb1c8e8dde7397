package cluster_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

type stallingDisk struct{ atomic.Bool }

func (d *stallingDisk) Stalled() bool { return d.Load() }

func (d *stallingDisk) Sync() error {
	for d.Load() {
		<-time.After(100 * time.Millisecond)
	}
	return nil
}

// The audit log can have its own disk, whose stall Raft does not notice. A job that waits for the
// disk beyond its term must not stop the process.
func TestStalledAuditLog(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	for _, nodes := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			disks, running := map[string]*stallingDisk{}, new(atomic.Int32)
			c := clustertest.New(t, nodes, func(cfg *cluster.Config) {
				disk := new(stallingDisk)
				disks[cfg.ID], cfg.AuditLog = disk, disk
				cfg.Jobs = []cluster.Job{{Name: "audited", Run: func(ctx context.Context, _ uint64) error {
					running.Add(1)
					defer running.Add(-1)
					<-ctx.Done()
					return disk.Sync()
				}}}
			})
			old := c.Leader()
			disks[old.ID].Store(true)
			<-time.After(2 * time.Minute)
			if _, err := get(t, old, "x"); !errors.Is(err, cluster.ErrStalled) || old.IsLeader() {
				t.Errorf("the stalled node still leads or serves: %v", err)
			}
			if nodes > 1 {
				c.Write(put("x", "1"))
				if alarms := c.Leader().ActiveAlarms(); len(alarms) != 1 || alarms[0].ID != "disk-stall/"+old.ID {
					t.Errorf("alarms of the new leader: %q", alarms)
				}
			}
			disks[old.ID].Store(false)
			c.Write(put("x", "2"))
			expect(t, old, "x", "2")
			if <-time.After(5 * time.Second); running.Load() != 1 || len(c.Leader().Alarms()) > 0 {
				t.Errorf("%d jobs run after the stall; alarms: %s", running.Load(), strings.Join(c.Leader().Alarms(), "; "))
			}
		})
	}
}
