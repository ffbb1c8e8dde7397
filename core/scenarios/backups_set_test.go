package scenarios_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/tests3"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const snapshotSchedule = "sys/snapshots/schedule"

// A write replaced the whole schedule, so a new interval moved the snapshots.
func TestScheduleKeepsOmittedSettings(t *testing.T) {
	t.Parallel()
	s, store, directory := scenario.New(t).Unseal(), tests3.Start(t, tests3.Settings{SessionToken: "temporary"}), t.TempDir()
	schedule := scheduleTo(store)
	schedule.Prefix, schedule.SessionToken = "prod/", "temporary"
	s.InitSchedule(schedule)
	want := backupStatus(s).Schedule
	if want.SecretAccessKey+want.SessionToken != "" || want.Prefix != "prod/" {
		t.Errorf("the schedule is shown as %v", want)
	}
	for _, step := range []struct {
		input  string
		change func()
	}{
		{`{"interval_seconds": 60}`, func() { want.IntervalSeconds = 60 }},
		{`{"keep": 9}`, func() { want.Keep = 9 }},
		{`{"prefix": ""}`, func() { want.Prefix = "" }},
		{fmt.Sprintf(`{"directory": %q}`, directory), func() { want = &conclavev1.BackupSchedule{IntervalSeconds: 60, Keep: 9, Directory: directory} }},
		{`{"keep": 10}`, func() { want.Keep = 10 }},
	} {
		s.Advance(time.Second)
		s.Op(engine.Write, snapshotSchedule, step.input)
		step.change()
		got := backupStatus(s)
		if !proto.Equal(got.Schedule, want) || !got.Due || got.Newest.GetCreated().GetSeconds() != s.Node.Now().Unix() {
			t.Errorf("after %s, the status is %v", step.input, got)
		}
	}
}

// Settings that did not work replaced those that did, and no more snapshots were saved.
func TestFailedChangeKeepsTheSchedule(t *testing.T) {
	t.Parallel()
	s, store, other := scenario.New(t).Unseal(), tests3.Start(t, tests3.Settings{}), tests3.Start(t, tests3.Settings{})
	missing := fmt.Sprintf(`{"interval_seconds": 1, "keep": 1, "directory": %q}`, filepath.Join(t.TempDir(), "missing"))
	_, err := s.As("", engine.Write, snapshotSchedule, missing)
	if _, none := s.As("", engine.Read, snapshotSchedule, ""); err == nil || !fault.Is(none, fault.NotFound) {
		t.Errorf("a first schedule that fails: %v, and then %v", err, none)
	}
	s.InitSchedule(scheduleTo(store))
	backUp(s, 0)
	before := backupStatus(s)
	for input, want := range map[string]string{
		missing:       "no such file",
		`{"ca": ""}`:  "the schedule is unchanged",
		`{"keep": 0}`: "keep",
		fmt.Sprintf(`{"endpoint": %q}`, other.URL): "needs access_key_id and secret_access_key",
	} {
		if _, err := s.As("", engine.Write, snapshotSchedule, input); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", input, err)
		}
		after := backupStatus(s)
		if !proto.Equal(after.Schedule, before.Schedule) || after.Due || len(s.ScheduledSnapshots()) != 1 {
			t.Errorf("after %s, the status is %v", input, after)
		}
	}
	if backUp(s, time.Hour)[0] == before.Newest.Name {
		t.Error("the schedule saves no more snapshots")
	}
}

// A request has a time limit, and a large snapshot takes longer.
func TestFirstSnapshotOutlastsItsRequest(t *testing.T) {
	t.Parallel()
	s, store := scenario.New(t).Unseal(), tests3.Start(t, tests3.Settings{})
	s.InitSchedule(scheduleTo(store))
	ctx, cancel := context.WithCancel(t.Context())
	returned := make(chan struct{})
	s.Node.BeforeCommit = func() { // of the snapshot's entry
		cancel()
		<-returned
	}
	_, _, err := s.Core.Do(ctx, s.Request(engine.Write, snapshotSchedule, &conclavev1.BackupSchedule{Keep: 7}))
	close(returned)
	testwait.Eventually(t, func() error {
		if len(s.ScheduledSnapshots()) != 1 {
			return errors.New("the snapshot has ended with its request")
		}
		return nil
	})
	if keep := backupStatus(s).Schedule.Keep; err == nil || keep != 1 {
		t.Errorf("the request returned %v, and keep is %d", err, keep)
	}
	s.Op(engine.Write, snapshotSchedule, `{"keep": 7}`)
	if keep, all := backupStatus(s).Schedule.Keep, s.ScheduledSnapshots(); keep != 7 || len(all) != 1 {
		t.Errorf("after the repetition, keep is %d and the snapshots are %v", keep, all)
	}
}
