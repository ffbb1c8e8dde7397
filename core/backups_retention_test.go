package core_test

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
	"github.com/conclave-secrets/conclave/engine"
)

// runBackupJob runs the leader's backup job. The channel closes when the job has returned.
func (s *stage) runBackupJob() (stop func(), ended <-chan struct{}) {
	ctx, cancel := context.WithCancel(s.Context())
	jobs, done := s.core.Jobs(), make(chan struct{})
	go func() {
		defer close(done)
		job := jobs[slices.IndexFunc(jobs, func(j cluster.Job) bool { return j.Name == "backup" })]
		if err := job.Run(ctx, 1); err != nil && ctx.Err() == nil {
			s.Error(err)
		}
	}()
	return cancel, done
}

func (s *stage) backupStatus() *conclavev1.BackupStatus {
	return s.must(engine.Read, "sys/snapshots/schedule", new(conclavev1.BackupRequest)).(*conclavev1.BackupStatus)
}

// backUp advances the clock and runs the backup job until it has saved what is due and deleted what
// has expired. It returns the names on the list, the newest first.
func (s *stage) backUp(after time.Duration) (names []string) {
	s.Helper()
	s.tick(after)
	passed := &passCounter{alone: s.node, passed: make(chan string, 1)}
	s.core.Join(passed)
	stop, ended := s.runBackupJob()
	failure := <-passed.passed
	stop()
	<-ended
	s.core.Join(s.node)
	if failure != "" {
		s.Fatal(failure)
	}
	for _, a := range s.archives() {
		names = append(names, a.Name)
	}
	return names
}

// passCounter learns of the end of a pass of the backup job, which then raises or clears its alarm.
type passCounter struct {
	*alone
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

func (s *stage) scheduleEvery(interval string, keep int, directory string) {
	s.Helper()
	s.op(engine.Write, "sys/snapshots/schedule", fmt.Sprintf(`{"interval_seconds": %q, "keep": %d, "directory": %q}`, interval, keep, directory))
}

// Each password rotation saved a snapshot that counted toward keep, so a burst of rotations deleted
// all scheduled snapshots.
func TestRotationsDoNotDisplaceScheduledSnapshots(t *testing.T) {
	t.Parallel()
	s, _ := setUpSafe(t)
	directory := t.TempDir()
	s.scheduleEvery("24h", 3, directory)
	good := s.backUp(0)[0]
	for range 14 {
		s.tick(time.Second)
		s.op(engine.Write, "safe/turn/saved", "")
	}
	names := s.backUp(time.Second)
	if !slices.Contains(names, good) || len(names) != 1+3 || len(filesIn(t, directory)) != len(names) {
		t.Errorf("want %s and the 3 newest extra snapshots; the list has %v, and the directory %v", good, names, filesIn(t, directory))
	}
}

// A schedule that was set again with a shorter retention deleted snapshots without being asked to.
func TestScheduleChangeKeepsSnapshots(t *testing.T) {
	t.Parallel()
	s, directory := setUp(t).unseal(), t.TempDir()
	s.scheduleEvery("24h", 100, directory)
	s.backUp(0)
	s.backUp(24 * time.Hour)
	before := s.backUp(24 * time.Hour)
	s.tick(2 * time.Hour)
	s.scheduleEvery("1h", 1, directory)
	if after := s.backUp(0); !slices.Equal(after[1:], before) || len(filesIn(t, directory)) != 4 {
		t.Fatalf("the snapshots were %v, and are %v", before, after)
	}
	if n := s.backupStatus().Retained; n != 3 {
		t.Errorf("%d snapshots are reported as retained", n)
	}
	s.op(engine.Write, "sys/snapshots/prune", "")
	if after := s.backUp(0); len(after) != 1 || len(filesIn(t, directory)) != 1 || s.backupStatus().Retained != 0 {
		t.Errorf("after pruning, the snapshots are %v", after)
	}
}

// rekeyAll replaces the key shares without verification, and returns the new ones.
func (s *stage) rekeyAll(old [][]byte) (shares [][]byte) {
	s.Helper()
	id := s.rekey(&conclavev1.StartRekeyRequest{SecretShares: 3, SecretThreshold: 2})
	if _, err := s.agree(old[0], id); err != nil {
		s.Fatal(err)
	}
	made, err := s.agree(old[1], id)
	if err != nil {
		s.Fatal(err)
	}
	for _, share := range made.Keys {
		shares = append(shares, []byte(share))
	}
	return shares
}

// After a rekey, every snapshot needed the replaced shares until the next interval.
func TestRekeyMakesSnapshotDue(t *testing.T) {
	t.Parallel()
	s, directory := setUp(t).unseal(), t.TempDir()
	s.scheduleEvery("24h", 3, directory)
	s.backUp(0)
	shares := s.rekeyAll(s.init.Shares)
	snapshot, err := os.ReadFile(directory + "/" + s.backUp(time.Second)[0])
	if err != nil {
		t.Fatal(err)
	}
	if out, err := setUp(t).unseal().restore(snapshot, true, shares...); err != nil || !out.Opened {
		t.Fatalf("the newest snapshot does not open with the new shares: %v", err)
	}
	if all := s.archives(); len(all) != 2 || all[0].ShareGeneration != 2 || all[1].ShareGeneration != 1 {
		t.Errorf("the list is %v", all)
	}
}

// A cluster without a schedule saved no snapshots, and nothing reported that.
func TestStatusReportsMissingSchedule(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	status := func() *conclavev1.StatusResponse {
		out, err := s.core.Status(t.Context(), s.request(engine.Read, "sys/status", new(conclavev1.StatusRequest)))
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	if out := status(); !strings.Contains(strings.Join(out.Advice, ""), "snapshot schedule set") || len(out.Alarms) != 0 {
		t.Errorf("without a schedule: %v", out)
	}
	s.schedule(t.TempDir(), 1)
	if out := status(); len(out.Advice) != 0 {
		t.Errorf("with a schedule: %v", out)
	}
}
