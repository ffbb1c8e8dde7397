package custody

import (
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

const (
	covers = "The key versions are removed from the live state. Each running node then writes a new Raft snapshot, deletes the earlier ones " +
		"and overwrites the versions in its log, usually within seconds. A stopped node does so when it starts."
	doesNotCover = "The listed snapshots until they expire; the listed followers until they replicate the destruction, and their own snapshots; " +
		"snapshots that were saved manually or by an earlier cluster; copies and free space of disks; exported keys and data keys that clients have received."
)

// Attester returns the signer of receipts for the mount at a path.
func (s *Store) Attester(mount string) engine.Attester {
	return func(part engine.Tx, now time.Time, key *conclavev1.DestroyedKey, created time.Time) (out *conclavev1.DestructionReceipt, err error) {
		tx := state.Whole(part)
		key.NamespaceId, key.Mount = tx.View.Namespace(), mount
		statement := &conclavev1.DestructionReceipt_Statement{
			Cluster: state.Cluster(tx.View.State()), Destroyed: timestamppb.New(now), Key: key, Covers: covers, DoesNotCover: doesNotCover,
		}
		// A snapshot is dated before it reads the state, so one that is a little older can hold the
		// key.
		if statement.Archives, err = s.Backups.Holding(tx, created.Add(-time.Minute).Unix()); err != nil {
			return nil, err
		}
		follower, _, err := s.Replication.Follower(tx)
		if err != nil {
			return nil, err
		}
		if follower != "" {
			statement.Followers = []string{follower}
		}
		out = new(conclavev1.DestructionReceipt)
		if out.Statement, err = proto.Marshal(statement); err != nil {
			return nil, err
		}
		out.Signature, out.Authority, out.Proofs, err = s.Authority.Attest(tx, out.Statement)
		return out, err
	}
}
