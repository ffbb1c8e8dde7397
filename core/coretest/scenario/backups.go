package scenario

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/operate/backup"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// Alarms records the active alarms of a node by their keys.
type Alarms struct {
	*Node
	Mu     sync.Mutex
	Active map[string]string
}

func (a *Alarms) Alarm(key, text string) {
	a.Mu.Lock()
	defer a.Mu.Unlock()
	a.Active[key] = text
}

func (a *Alarms) Text(key string) string {
	a.Mu.Lock()
	defer a.Mu.Unlock()
	return a.Active[key]
}

// WatchAlarms starts to record the node's alarms.
func (s *Stage) WatchAlarms() *Alarms {
	a := &Alarms{Node: s.Node, Active: map[string]string{}}
	s.Core.Join(a)
	return a
}

// ScheduleSnapshots schedules an hourly snapshot to a directory.
func (s *Stage) ScheduleSnapshots(directory string, keep int) {
	s.Helper()
	s.InitSchedule(&conclavev1.BackupSchedule{IntervalSeconds: 3600, Keep: uint32(keep), Directory: directory})
}

// InitSchedule sets the first schedule as init does, without a snapshot that tests it.
func (s *Stage) InitSchedule(schedule *conclavev1.BackupSchedule) {
	s.Helper()
	s.CommitDirectly(func(tx *state.Tx) error { return backup.Init(tx, schedule, s.Node.Now()) })
}

// ScheduledSnapshots returns the snapshots that the schedule has saved.
func (s *Stage) ScheduledSnapshots() []*conclavev1.BackupArchive {
	return s.Must(engine.Read, "sys/snapshots/archives", new(conclavev1.NamesRequest)).(*conclavev1.BackupArchives).Archives
}

// HasSnapshotFiles returns a check that the directory has the n listed snapshots, and that many
// other files.
func (s *Stage) HasSnapshotFiles(directory string, n, others int) func() error {
	return func() error {
		all, err := os.ReadDir(directory)
		if err != nil {
			return err
		}
		listed := s.ScheduledSnapshots()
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

// FilesIn returns the sorted names in a directory.
func FilesIn(t *testing.T, dir string) (names []string) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Error(err)
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	slices.Sort(names)
	return names
}
