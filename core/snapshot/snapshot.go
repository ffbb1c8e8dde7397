package snapshot

import (
	"context"
	"io"
	"sync"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The paths at which callers are judged, before an archive leaves or reaches the cluster.
const (
	SavePath    = "sys/snapshot/save"
	RestorePath = "sys/snapshot/restore"
)

// VaultPaths are where Vault's command line sends archives, and whether it gets some there.
var VaultPaths = map[string]bool{"sys/storage/raft/snapshot": true, "sys/storage/raft/snapshot-force": false}

// Store saves and restores. Make it with New.
type Store struct {
	host   domain.Host
	mounts *mount.Router
	save   func(io.Writer, *fsm.State) error
	// restoring is locked while an archive is brought back.
	restoring sync.Mutex
}

// New returns a store. Save writes a snapshot of a state of this node.
func New(host domain.Host, mounts *mount.Router, save func(io.Writer, *fsm.State) error) *Store {
	return &Store{host: host, mounts: mounts, save: save}
}

// Domain has the routes that say who may. What they are about is too large for an answer, and
// follows in a stream.
func (s *Store) Domain() domain.Domain {
	permit := func(ctx context.Context, _ *engine.Call, _ *conclavev1.Nothing) (*conclavev1.SnapshotPermit, error) {
		return &conclavev1.SnapshotPermit{Name: access.CallerOf(ctx).Name}, nil
	}
	return domain.Domain{Sys: domain.ForOperators(
		engine.Handle(engine.Read, "snapshot/save", "save the state to an archive", permit),
		engine.Handle(engine.Write, "snapshot/restore", "look at an archive, or bring its secrets back", permit),
	)}
}

// Save writes an archive of the state of this node.
func (s *Store) Save(w io.Writer, key *secret.Bytes) error {
	now := s.host.State()
	if _, partial := now.Get(fsm.Open(state.OpenPartial)); partial {
		return fault.New(fault.Precondition, "this follower cluster has no complete copy at the moment; try again when 'conclave operator dr status' shows its lag")
	}
	return write(w, func(w io.Writer) error { return s.save(w, now) }, s.host.Node().Now(), key)
}
