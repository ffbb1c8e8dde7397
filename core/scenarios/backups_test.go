package scenarios_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestScheduledArchives(t *testing.T) {
	t.Parallel()
	s, directory := scenario.New(t).Unseal(), t.TempDir()
	s.Must(engine.Write, "secret/data/app/db", scenario.Put("app/db", "one"))
	foreign := "conclave-0123456789abcdef01234567-20200101T000000Z-1.archive"
	if err := os.WriteFile(filepath.Join(directory, foreign), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	s.ScheduleSnapshots(directory, 2)
	for i := range 4 {
		s.RunJobsAfter(time.Hour, func() error {
			if all := s.ScheduledSnapshots(); len(all) == 0 || all[0].Created.AsTime().Unix() != s.Node.Clock.Unix() {
				return fmt.Errorf("after %d hours the list is %v", i+1, all)
			}
			return s.HasSnapshotFiles(directory, min(i+1, 2), 1)()
		})
	}
	archive, err := os.ReadFile(filepath.Join(directory, s.ScheduledSnapshots()[0].Name))
	if err != nil {
		t.Fatal(err)
	}
	if out, err := s.Restore(archive, true, s.Init.Shares...); err != nil || !out.Opened {
		t.Errorf("an archive of the schedule: %v, %v", out, err)
	}
	s.Op(engine.Delete, "sys/snapshots/schedule", "")
	if _, err := s.As("", engine.Read, "sys/snapshots/schedule", ""); !fault.Is(err, fault.NotFound) {
		t.Errorf("a deleted schedule: %v", err)
	}
	if err := s.HasSnapshotFiles(directory, 2, 1)(); err != nil {
		t.Error(err)
	}
}

func TestScheduleThatFails(t *testing.T) {
	t.Parallel()
	s, directory := scenario.New(t).Unseal(), filepath.Join(t.TempDir(), "missing")
	a := s.WatchAlarms()
	s.ScheduleSnapshots(directory, 2)
	s.RunJobsAfter(3*time.Hour, func() error {
		status := s.Must(engine.Read, "sys/snapshots/schedule", new(conclavev1.BackupRequest)).(*conclavev1.BackupStatus)
		for _, text := range []string{a.Text("backup"), status.Failure} {
			if !strings.Contains(text, directory) || !strings.Contains(text, "no such file") {
				return fmt.Errorf("it says %q", text)
			}
		}
		if !strings.Contains(a.Text("backup-age"), "no scheduled snapshot") {
			return fmt.Errorf("of the age it says %q", a.Text("backup-age"))
		}
		return nil
	})
	if err := os.Mkdir(directory, 0o700); err != nil {
		t.Fatal(err)
	}
	s.RunJobsAfter(time.Minute, func() error {
		if text := a.Text("backup") + a.Text("backup-age"); text != "" {
			return fmt.Errorf("it still says %q", text)
		}
		return s.HasSnapshotFiles(directory, 1, 0)()
	})
}

// A receipt that is silent about archives would say that nobody can read the secrets any more.
func TestReceiptNamesArchives(t *testing.T) {
	t.Parallel()
	s, directory := scenario.New(t).Unseal(), t.TempDir()
	s.ScheduleSnapshots(directory, 3)
	s.RunJobsAfter(0, s.HasSnapshotFiles(directory, 1, 0)) // before the namespace
	s.Node.Clock = s.Node.Clock.Add(time.Minute)
	s.Op(engine.Write, "sys/namespaces/team", "{}")
	s.RunJobsAfter(time.Hour, s.HasSnapshotFiles(directory, 2, 0))
	receipt := s.Must(engine.Delete, "sys/namespaces/team", new(conclavev1.EndNamespaceRequest)).(*conclavev1.DestructionReceipt)
	statement := new(conclavev1.DestructionReceipt_Statement)
	if err := proto.Unmarshal(receipt.Statement, statement); err != nil {
		t.Fatal(err)
	}
	newest := s.ScheduledSnapshots()[0]
	if len(statement.Archives) != 1 || !proto.Equal(statement.Archives[0], newest) {
		t.Fatalf("the receipt names %v, and the archive is %v", statement.Archives, newest)
	}
	if after := newest.Expires.AsTime().Sub(newest.Created.AsTime()); after != 3*time.Hour {
		t.Errorf("of 3 archives, one an hour, one is deleted after %v", after)
	}
}

func TestSchedulesAreRefused(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	store := httptest.NewTLSServer(http.NotFoundHandler())
	defer store.Close()
	host := strings.TrimPrefix(store.URL, "https://")
	in := func(endpoint, more string) string {
		return `{"interval_seconds": 1, "keep": 1, "bucket": "bbb", "access_key_id": "a", "secret_access_key": "xyz", "endpoint": "` + endpoint + `"` + more + `}`
	}
	for input, want := range map[string]string{
		`{"keep": 1, "directory": "/a"}`:                                                    "interval_seconds",
		`{"interval_seconds": 1, "directory": "/a"}`:                                        "keep",
		`{"interval_seconds": 1, "keep": 1}`:                                                "specify either",
		`{"interval_seconds": 1, "keep": 1, "directory": "a"}`:                              "absolute",
		`{"interval_seconds": 1, "keep": 1, "directory": "/a/../b"}`:                        "absolute",
		`{"interval_seconds": 1, "keep": 1, "directory": "/a", "bucket": "bbb"}`:            "specify either",
		`{"interval_seconds": 1, "keep": 1, "directory": "/a", "secret_access_key": "xyz"}`: "bucket settings",
		`{"interval_seconds": 1, "keep": 1, "bucket": "B/../c"}`:                            "a bucket name must have",
		`{"interval_seconds": 1, "keep": 1, "bucket": "bbb"}`:                               "secret_access_key",
		in("http://"+host, ""):                                                              "https",
		in("https://"+host, ""):                                                             "blocked",
		in("https://"+host+"/b?c=d", `, "allow_loopback": true`):                            "endpoint",
	} {
		if _, err := s.As("", engine.Write, "sys/snapshots/schedule", input); !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "xyz") {
			t.Errorf("%s: %v", input, err)
		}
	}
}

// When the time of the cluster was far ahead and is set back, the newest archive is one of the
// future. The schedule would wait for that time, without an alarm.
func TestScheduleAfterTimeIsSetBack(t *testing.T) {
	t.Parallel()
	s, directory := scenario.New(t).Unseal(), t.TempDir()
	s.ScheduleSnapshots(directory, 5)
	s.RunJobsAfter(0, s.HasSnapshotFiles(directory, 1, 0))
	s.RunJobsAfter(-300*24*time.Hour, s.HasSnapshotFiles(directory, 2, 0))
}
