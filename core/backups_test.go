package core_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// alarms has those of a node, by their keys.
type alarms struct {
	*scenario.Node
	mu  sync.Mutex
	now map[string]string
}

func (a *alarms) Alarm(key, text string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.now[key] = text
}

func (a *alarms) text(key string) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.now[key]
}

func activeAlarms(s *scenario.Stage) *alarms {
	a := &alarms{Node: s.Node, now: map[string]string{}}
	s.Core.Join(a)
	return a
}

func setSchedule(s *scenario.Stage, directory string, keep int) {
	s.Helper()
	s.Op(engine.Write, "sys/snapshots/schedule", fmt.Sprintf(`{"interval_seconds": 3600, "keep": %d, "directory": %q}`, keep, directory))
}

func listArchives(s *scenario.Stage) []*conclavev1.BackupArchive {
	return s.Must(engine.Read, "sys/snapshots/archives", new(conclavev1.NamesRequest)).(*conclavev1.BackupArchives).Archives
}

// runJobsAfter lets the jobs run at a time until a condition holds.
func runJobsAfter(s *scenario.Stage, after time.Duration, holds func() error) {
	s.Helper()
	s.Node.Clock = s.Node.Clock.Add(after)
	defer s.RunJobs()()
	testwait.Eventually(s, holds)
}

// backupFiles wants the directory to have the archives on the list, and so many others.
func backupFiles(s *scenario.Stage, directory string, n, others int) func() error {
	return func() error {
		all, err := os.ReadDir(directory)
		if err != nil {
			return err
		}
		listed := listArchives(s)
		if len(listed) != n || len(all) != n+others {
			return fmt.Errorf("%d archives are on the list, and the directory has %v", len(listed), all)
		}
		for _, a := range listed {
			if info, err := os.Stat(filepath.Join(directory, a.Name)); err != nil || uint64(info.Size()) != a.Size {
				return fmt.Errorf("%v is not what is on the list: %w", a, err)
			}
		}
		return nil
	}
}

func TestScheduledArchives(t *testing.T) {
	t.Parallel()
	s, directory := scenario.New(t).Unseal(), t.TempDir()
	s.Must(engine.Write, "secret/data/app/db", scenario.Put("app/db", "one"))
	foreign := "conclave-0123456789abcdef01234567-20200101T000000Z-1.archive"
	if err := os.WriteFile(filepath.Join(directory, foreign), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	setSchedule(s, directory, 2)
	for i := range 4 {
		runJobsAfter(s, time.Hour, func() error {
			if all := listArchives(s); len(all) == 0 || all[0].Created.AsTime().Unix() != s.Node.Clock.Unix() {
				return fmt.Errorf("after %d hours the list is %v", i+1, all)
			}
			return backupFiles(s, directory, min(i+1, 2), 1)()
		})
	}
	archive, err := os.ReadFile(filepath.Join(directory, listArchives(s)[0].Name))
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
	if err := backupFiles(s, directory, 2, 1)(); err != nil {
		t.Error(err)
	}
}

func TestScheduleThatFails(t *testing.T) {
	t.Parallel()
	s, directory := scenario.New(t).Unseal(), filepath.Join(t.TempDir(), "missing")
	a := activeAlarms(s)
	setSchedule(s, directory, 2)
	runJobsAfter(s, 3*time.Hour, func() error {
		status := s.Must(engine.Read, "sys/snapshots/schedule", new(conclavev1.BackupRequest)).(*conclavev1.BackupStatus)
		for _, text := range []string{a.text("backup"), status.Failure} {
			if !strings.Contains(text, directory) || !strings.Contains(text, "no such file") {
				return fmt.Errorf("it says %q", text)
			}
		}
		if !strings.Contains(a.text("backup-age"), "no scheduled snapshot") {
			return fmt.Errorf("of the age it says %q", a.text("backup-age"))
		}
		return nil
	})
	if err := os.Mkdir(directory, 0o700); err != nil {
		t.Fatal(err)
	}
	runJobsAfter(s, time.Minute, func() error {
		if text := a.text("backup") + a.text("backup-age"); text != "" {
			return fmt.Errorf("it still says %q", text)
		}
		return backupFiles(s, directory, 1, 0)()
	})
}

// A receipt that is silent about archives would say that nobody can read the secrets any more.
func TestReceiptNamesArchives(t *testing.T) {
	t.Parallel()
	s, directory := scenario.New(t).Unseal(), t.TempDir()
	setSchedule(s, directory, 3)
	runJobsAfter(s, 0, backupFiles(s, directory, 1, 0)) // before the namespace
	s.Node.Clock = s.Node.Clock.Add(time.Minute)
	s.Op(engine.Write, "sys/namespaces/team", "{}")
	runJobsAfter(s, time.Hour, backupFiles(s, directory, 2, 0))
	receipt := s.Must(engine.Delete, "sys/namespaces/team", new(conclavev1.EndNamespaceRequest)).(*conclavev1.DestructionReceipt)
	statement := new(conclavev1.DestructionReceipt_Statement)
	if err := proto.Unmarshal(receipt.Statement, statement); err != nil {
		t.Fatal(err)
	}
	newest := listArchives(s)[0]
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
	s.Op(engine.Write, "sys/snapshots/schedule", in("https://"+host, `, "allow_loopback": true`))
	text, err := json.Marshal(s.Op(engine.Read, "sys/snapshots/schedule", ""))
	if err != nil || strings.Contains(string(text), "xyz") || !strings.Contains(string(text), host) {
		t.Errorf("the schedule is shown as %s, %v", text, err)
	}
}

// When the time of the cluster was far ahead and is set back, the newest archive is one of the
// future. The schedule would wait for that time, without an alarm.
func TestScheduleAfterTimeIsSetBack(t *testing.T) {
	t.Parallel()
	s, directory := scenario.New(t).Unseal(), t.TempDir()
	setSchedule(s, directory, 5)
	runJobsAfter(s, 0, backupFiles(s, directory, 1, 0))
	runJobsAfter(s, -300*24*time.Hour, backupFiles(s, directory, 2, 0))
}

// severed is a node that does not lead any more and reaches nobody.
type severed struct {
	*scenario.Node
	asked chan struct{}
}

func (*severed) IsLeader() bool { return false }

func (n *severed) View(ctx context.Context) (*fsm.State, time.Time, error) {
	select {
	case n.asked <- struct{}{}:
	case <-ctx.Done():
	}
	return nil, time.Time{}, fault.New(fault.Unavailable, "nobody answers")
}

// A leader that was cut off right after an archive never heard that the others had noted its end,
// and deleted what they take for the newest archive.
func TestSeveredNodeKeepsItsArchive(t *testing.T) {
	t.Parallel()
	s, directory := scenario.New(t).Unseal(), t.TempDir()
	setSchedule(s, directory, 1)
	runJobsAfter(s, 0, backupFiles(s, directory, 1, 0))
	name := listArchives(s)[0].Name
	v, err := state.Unsealed(s.Node.FSM.State())
	if err != nil {
		t.Fatal(err)
	}
	tx := v.Begin(true)
	r, err := state.Read(tx, "core/backup", new(peerv1.BackupRecord))
	if err != nil {
		t.Fatal(err)
	}
	r.Archives[0].Size = 0
	if err := state.Write(tx, "core/backup", r, 0); err != nil {
		t.Fatal(err)
	}
	if verdict, err := s.Node.Propose(t.Context(), tx.Txn()); err != nil || !verdict.Committed() {
		t.Fatal(err)
	}
	n := &severed{s.Node, make(chan struct{})}
	s.Core.Join(n)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		s.Core.RunBackups(ctx)
	}()
	for range 2 { // the second time it is through with the first
		select {
		case <-n.asked:
		case <-time.After(time.Minute):
			t.Error("it asks nobody what became of the archive")
		}
	}
	cancel()
	<-ended
	if _, err := os.Stat(filepath.Join(directory, name)); err != nil {
		t.Error(err)
	}
}
