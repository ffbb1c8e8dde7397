// Package snapshot saves the state of the cluster, and restores from snapshots.
//
// A restore writes by ordinary transactions, encrypted by the keys of the present cluster. What it
// does with each record is declared by the domain or engine that owns it, see engine.Kind.
//
//   - Into a new cluster it restores secrets, permissions and settings, and holds the cluster until
//     an operator confirms them: rebuild.go.
//   - Into the snapshot's own cluster it restores only mounts and secrets, and destroys nothing:
//     merge.go.
//
// An uninitialized node can instead continue the snapshot's cluster itself: origin.go.
package snapshot

import (
	"context"
	"io"
	"sync"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/snapshot/snapfile"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The paths at which callers are authorized, before a snapshot leaves or reaches the cluster.
const (
	SavePath    = "sys/snapshot/save"
	VerifyPath  = "sys/snapshot/verify"
	RestorePath = "sys/snapshot/restore"
)

// VaultPaths are where Vault's command line sends archives, and whether it gets some there.
var VaultPaths = map[string]bool{"sys/storage/raft/snapshot": true, "sys/storage/raft/snapshot-force": false}

// inVault makes policies apply to VaultPaths. The first one also serves reads.
var inVault = []engine.Spelling{{Pattern: "storage/raft/snapshot", WithoutSudo: true}, {Pattern: "storage/raft/snapshot-force", WithoutSudo: true}}

// Parts are what a store works with.
type Parts struct {
	Host   domain.Host
	Mounts *mount.Router
	Guard  *guard.Guard
	// WriteState writes a state of this node.
	WriteState func(io.Writer, *fsm.State) error
	// Kinds returns the declarations of all domains.
	Kinds func() engine.Kinds
	// Ring returns a copy of the cluster's keyring, and LeastTerm its oldest term that is not
	// retired.
	Ring      func() (*keyring.Keyring, error)
	LeastTerm func(*state.View) (uint32, error)
	// Entry and IsRevoked are the inventory's EntryIn and IsProvenRevokedIn.
	Entry     func(tx *state.Tx, now time.Time, m *mount.Mount, name string) (e *engine.Entry, compromised bool, err error)
	IsRevoked func(tx *state.Tx, now time.Time, m *mount.Mount, name string, version uint32) (bool, error)
	// Full reports whether the disks of the cluster have no room. Nil means never.
	Full    func() bool
	Scratch Scratch
}

// Store saves and restores. Make it with New.
type Store struct {
	Parts
	// restoring is locked while a restore writes.
	restoring sync.Mutex
	// uploads maps the name of an upload that the leader reads from this node to its *upload.
	uploads sync.Map
}

// New returns a store.
func New(p Parts) *Store { return &Store{Parts: p} }

// Domain has the routes that authorize callers. The snapshot itself is too large for a message, and
// follows in a stream.
func (s *Store) Domain() domain.Domain {
	permit := func(ctx context.Context, _ *engine.Call, _ *conclavev1.Nothing) (*conclavev1.SnapshotPermit, error) {
		return &conclavev1.SnapshotPermit{Name: access.CallerOf(ctx).Name}, nil
	}
	return domain.Domain{Answer: s.answer, Sys: domain.ForOperators(
		engine.Handle(engine.Read, "snapshot/save", "save a snapshot", permit).InVault(engine.Vault{Also: inVault[:1]}).Affecting(impact.Send).
			Disclosing("Returns an encrypted snapshot. "+
				"As in Vault, `read` on `sys/storage/raft/snapshot` also suffices, without `sudo`. Decrypting a snapshot elsewhere requires key shares."),
		engine.Handle(engine.Write, "snapshot/verify", "verify a snapshot", permit).Affecting(impact.Probe).
			Disclosing("Compares a snapshot with the live secrets."),
		engine.Handle(engine.Write, "snapshot/restore", "restore from a snapshot", permit).InVault(engine.Vault{Also: inVault}).Affecting(impact.Probe|impact.Change).
			Disclosing("Compares a snapshot with the live secrets, and restores the differences."),
	)}
}

// Save writes a snapshot of the state of this node.
func (s *Store) Save(w io.Writer, key *secret.Bytes) error {
	now := s.Host.State()
	if _, partial := now.Get(fsm.Open(state.OpenPartial)); partial {
		return fault.New(fault.Precondition, "this follower cluster has no complete copy at the moment; try again when 'conclave operator dr status' shows its lag")
	}
	return snapfile.Write(w, now, s.WriteState, s.Host.Node().Now(), key)
}
