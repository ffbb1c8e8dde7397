package scenarios_test

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/bucket"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/tests3"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// scheduleTo returns an hourly schedule that keeps one snapshot in a store.
func scheduleTo(store *tests3.Store) *conclavev1.BackupSchedule {
	return &conclavev1.BackupSchedule{
		IntervalSeconds: 3600, Keep: 1, Endpoint: store.URL, Ca: store.CA, Region: tests3.Region, Bucket: tests3.Bucket,
		AccessKeyId: tests3.KeyID, SecretAccessKey: tests3.SecretKey, AllowLoopback: true,
	}
}

// hangUpload starts the backup job, and returns when its upload hangs.
func hangUpload(t *testing.T) (s *scenario.Stage, stop func(), ended <-chan struct{}) {
	s = scenario.New(t).Unseal()
	store := tests3.Start(t, tests3.Settings{Hang: true})
	s.InitSchedule(scheduleTo(store))
	stop, ended = runBackupJob(s)
	testwait.Eventually(t, func() error {
		if store.Hung() == 0 {
			return errors.New("no upload has begun")
		}
		return nil
	})
	return s, stop, ended
}

// beforeAnyTimeout is less than the deadlines of requests to a store, so that none of them ends a
// wait.
const beforeAnyTimeout = 25 * time.Second

// The S3 library aborts a canceled upload on a context of its own. The job waited for that, and the
// process exited because the job outlived its term.
func TestBackupJobEndsWhileStoreHangs(t *testing.T) {
	t.Parallel()
	_, stop, ended := hangUpload(t)
	stop()
	select {
	case <-ended:
	case <-time.After(beforeAnyTimeout):
		t.Error("the job waits for the store after its term")
	}
}

// A new schedule waited behind an upload that never ended.
func TestNewScheduleCancelsHangingUpload(t *testing.T) {
	t.Parallel()
	s, stop, ended := hangUpload(t)
	directory := t.TempDir()
	scheduleEvery(s, "1h", 1, directory)
	testwait.Within(t, beforeAnyTimeout, s.HasSnapshotFiles(directory, 2, 0))
	stop()
	<-ended
}

// Parts had no checksum, so a bucket with a default retention rejected them.
func TestBucketWithObjectLock(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	until := s.Node.Clock.Add(3 * time.Hour).Truncate(time.Second)
	store := tests3.Start(t, tests3.Settings{LockedUntil: until})
	s.InitSchedule(scheduleTo(store))
	backUp(s, 0)
	if names := backUp(s, time.Hour); len(names) != 2 || len(store.Versions()) != 2 {
		t.Fatalf("while the first snapshot is locked, the list has %v and the bucket %v", names, store.Versions())
	}
	if expires := s.ScheduledSnapshots()[1].Expires.AsTime(); !expires.Equal(until) {
		t.Errorf("a snapshot that is locked until %v expires at %v", until, expires)
	}
	store.Change(func(b *tests3.Settings) { b.Now = until })
	if names := backUp(s, 2*time.Hour); len(names) != 1 || !slices.Equal(store.Versions(), names) {
		t.Errorf("after the lock, the list has %v and the bucket %v", names, store.Versions())
	}
}

// Retention only added delete markers, and reported snapshots as deleted that the bucket still had.
func TestVersionedBucket(t *testing.T) {
	t.Parallel()
	s, store := scenario.New(t).Unseal(), tests3.Start(t, tests3.Settings{Versioned: true})
	s.InitSchedule(scheduleTo(store))
	backUp(s, 0)
	if names := backUp(s, time.Hour); len(names) != 1 || !slices.Equal(store.Versions(), names) {
		t.Fatalf("the list has %v, and the bucket %v", names, store.Versions())
	}

	store.Change(func(b *tests3.Settings) { b.DenyVersions = true })
	backUp(s, time.Hour)
	names := backUp(s, time.Minute)
	if len(names) != 2 || !slices.Equal(store.Versions(), []string{names[1], names[0], names[1] + " (marker)"}) {
		t.Fatalf("without the permission to delete versions, the list has %v and the bucket %v", names, store.Versions())
	}
	if advice := strings.Join(backupStatus(s).Advice, ""); !strings.Contains(advice, "s3:DeleteObjectVersion") || s.ScheduledSnapshots()[1].Expires != nil {
		t.Errorf("the advice is %q, and the list %v", advice, s.ScheduledSnapshots())
	}

	store.Change(func(b *tests3.Settings) { b.DenyVersions = false })
	if names := backUp(s, time.Minute); len(names) != 1 || !slices.Equal(store.Versions(), names) {
		t.Errorf("with the permission, the list has %v and the bucket %v", names, store.Versions())
	}
}

func TestFetchWithTemporaryCredentials(t *testing.T) {
	t.Parallel()
	s, store := scenario.New(t).Unseal(), tests3.Start(t, tests3.Settings{SessionToken: "temporary"})
	schedule := scheduleTo(store)
	schedule.SessionToken = "temporary"
	s.InitSchedule(schedule)
	name := backUp(s, 0)[0]
	if shown := backupStatus(s); shown.Schedule.SessionToken != "" || len(shown.Advice) != 0 {
		t.Errorf("the schedule is shown as %v", shown)
	}
	link := s.Must(engine.Read, "sys/snapshot/fetch", &conclavev1.FetchSnapshotRequest{Name: name}).(*conclavev1.FetchSnapshotResponse)
	var snapshot bytes.Buffer
	if err := bucket.Download(t.Context(), link, s.ScheduledSnapshots()[0].Size, &snapshot); err != nil {
		t.Fatal(err)
	}
	if out, err := s.Restore(snapshot.Bytes(), true); err != nil || !out.Own {
		t.Errorf("the download verifies as %v, %v", out, err)
	}
	if _, err := s.As("", engine.Read, "sys/snapshot/fetch", `{"name": "other-object"}`); !fault.Is(err, fault.NotFound) {
		t.Errorf("an object that is not on the list: %v", err)
	}
}
