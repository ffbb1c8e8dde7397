package scenarios_test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
)

// runBackupJob runs the leader's backup job. The channel closes when the job has returned.
func runBackupJob(s *scenario.Stage) (stop func(), ended <-chan struct{}) {
	ctx, cancel := context.WithCancel(s.Context())
	jobs, done := s.Core.Jobs(), make(chan struct{})
	go func() {
		defer close(done)
		job := jobs[slices.IndexFunc(jobs, func(j cluster.Job) bool { return j.Name == "backup" })]
		if err := job.Run(ctx, 1); err != nil && ctx.Err() == nil {
			s.Error(err)
		}
	}()
	return cancel, done
}

func backupStatus(s *scenario.Stage) *conclavev1.BackupStatus {
	return s.Must(engine.Read, "sys/snapshots/schedule", new(conclavev1.BackupRequest)).(*conclavev1.BackupStatus)
}

// backUp advances the clock and runs the backup job until it has saved what is due and deleted what
// has expired. It returns the names on the list, the newest first.
func backUp(s *scenario.Stage, after time.Duration) (names []string) {
	s.Helper()
	s.Advance(after)
	passed := &passCounter{Node: s.Node, passed: make(chan string, 1)}
	s.Core.Join(passed)
	stop, ended := runBackupJob(s)
	failure := <-passed.passed
	stop()
	<-ended
	s.Core.Join(s.Node)
	if failure != "" {
		s.Fatal(failure)
	}
	for _, a := range s.ScheduledSnapshots() {
		names = append(names, a.Name)
	}
	return names
}

// passCounter learns of the end of a pass of the backup job, which then raises or clears its alarm.
type passCounter struct {
	*scenario.Node
	passed chan string
}

func (p *passCounter) Alarm(key, text string) {
	if key == "backup" {
		select {
		case p.passed <- text:
		default:
		}
	}
}

func scheduleEvery(s *scenario.Stage, interval string, keep int, directory string) {
	s.Helper()
	s.Op(engine.Write, "sys/snapshots/schedule", fmt.Sprintf(`{"interval_seconds": %q, "keep": %d, "directory": %q}`, interval, keep, directory))
}

// Each password rotation saved a snapshot that counted toward keep, so a burst of rotations deleted
// all scheduled snapshots.
func TestRotationsDoNotDisplaceScheduledSnapshots(t *testing.T) {
	t.Parallel()
	s, _ := scenario.NewWithSafe(t)
	directory := t.TempDir()
	scheduleEvery(s, "24h", 3, directory)
	good := backUp(s, 0)[0]
	for range 14 {
		s.Advance(time.Second)
		s.Op(engine.Write, "safe/turn/saved", "")
	}
	names := backUp(s, time.Second)
	if !slices.Contains(names, good) || len(names) != 1+3 || len(scenario.FilesIn(t, directory)) != len(names) {
		t.Errorf("want %s and the 3 newest extra snapshots; the list has %v, and the directory %v", good, names, scenario.FilesIn(t, directory))
	}
}

// A schedule that was set again with a shorter retention deleted snapshots without being asked to.
func TestScheduleChangeKeepsSnapshots(t *testing.T) {
	t.Parallel()
	s, directory := scenario.New(t).Unseal(), t.TempDir()
	s.InitSchedule(&conclavev1.BackupSchedule{IntervalSeconds: 24 * 3600, Keep: 100, Directory: directory})
	backUp(s, 0)
	backUp(s, 24*time.Hour)
	before := backUp(s, 24*time.Hour)
	s.Advance(2 * time.Hour)
	scheduleEvery(s, "1h", 1, directory)
	if after := backUp(s, 0); !slices.Equal(after[2:], before) || len(scenario.FilesIn(t, directory)) != 5 {
		t.Fatalf("the snapshots were %v, and are %v", before, after)
	}
	if n := backupStatus(s).Retained; n != 3 {
		t.Errorf("%d snapshots are reported as retained", n)
	}
	s.Op(engine.Write, "sys/snapshots/prune", "")
	if after := backUp(s, 0); len(after) != 2 || len(scenario.FilesIn(t, directory)) != 2 || backupStatus(s).Retained != 0 {
		t.Errorf("after pruning, the snapshots are %v", after)
	}
}

// After a rekey, every snapshot needed the replaced shares until the next interval.
func TestRekeyMakesSnapshotDue(t *testing.T) {
	t.Parallel()
	s, directory := scenario.New(t).Unseal(), t.TempDir()
	scheduleEvery(s, "24h", 3, directory)
	backUp(s, 0)
	shares := s.Rekey(s.Init.Shares)
	snapshot, err := os.ReadFile(directory + "/" + backUp(s, time.Second)[0])
	if err != nil {
		t.Fatal(err)
	}
	if out, err := scenario.New(t).Unseal().Restore(snapshot, true, shares...); err != nil || !out.Opened {
		t.Fatalf("the newest snapshot does not open with the new shares: %v", err)
	}
	if all := s.ScheduledSnapshots(); len(all) != 3 || all[0].ShareGeneration != 2 || all[1].ShareGeneration != 1 {
		t.Errorf("the list is %v", all)
	}
}

// A cluster without a schedule saved no snapshots, and nothing reported that.
func TestStatusReportsMissingSchedule(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	status := func() *conclavev1.StatusResponse {
		out, err := s.Core.Status(t.Context(), s.Request(engine.Read, "sys/status", new(conclavev1.StatusRequest)))
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	if out := status(); !strings.Contains(strings.Join(out.Advice, ""), "snapshot schedule set") || len(out.Alarms) != 0 {
		t.Errorf("without a schedule: %v", out)
	}
	s.ScheduleSnapshots(t.TempDir(), 1)
	if out := status(); strings.Contains(strings.Join(out.Advice, ""), "no snapshots are scheduled") {
		t.Errorf("with a schedule: %v", out)
	}
}
