package server

import (
	"errors"
	"fmt"
	"math"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/operate/backup"
	"github.com/conclave-secrets/conclave/internal/span"
)

// InitialSnapshots is the snapshot schedule of a cluster that is initialized on this node.
type InitialSnapshots struct {
	// Every is the interval of the [snapshot
	// schedule](../operate/backup-and-restore.md#scheduled-snapshots) that `conclave operator init`
	// writes, such as `"6h"`. The block has no effect after that.
	Every string `hcl:"every"`
	// Keep is the number of snapshots to retain.
	Keep int `hcl:"keep"`
	// Directory is the absolute path of an existing directory for the snapshots.
	Directory string `hcl:"directory"`
}

// schedule returns nil without the block.
func (s *InitialSnapshots) schedule() (*conclavev1.BackupSchedule, error) {
	if s == nil {
		return nil, nil
	}
	every, ok := span.Parse(s.Every)
	if !ok || every < time.Second {
		return nil, errors.New("initial_snapshots.every must be a duration of at least 1s, such as 6h")
	}
	schedule := &conclavev1.BackupSchedule{IntervalSeconds: uint64(every / time.Second), Keep: uint32(min(max(s.Keep, 0), math.MaxInt32)), Directory: s.Directory}
	if err := backup.Check(schedule); err != nil {
		return nil, fmt.Errorf("initial_snapshots: %w", err)
	}
	return schedule, nil
}
