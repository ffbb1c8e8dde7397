package state

import (
	"encoding/binary"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The open area. Nodes need it while they are sealed, and it holds no secret.
const (
	OpenEpoch     = "epoch"        // 8 bytes, big endian
	OpenCluster   = "cluster"      // the id
	OpenCA        = "ca"           // the authority's certificate, DER
	OpenFormer    = "ca/former"    // peerv1.FormerAuthorities
	OpenParams    = "seal/params"  // seal.Params
	OpenKeyring   = "seal/keyring" // the keyring, wrapped by the root key
	OpenRekey     = "seal/rekey"   // peerv1.UnconfirmedRekey
	OpenSealed    = "seal/order"   // exists while the cluster is sealed by order
	OpenSeals     = "seal/seals"   // peerv1.SealsRecord with only names and IDs; absent without seals
	OpenShred     = "forget"       // changed when keys were destroyed: nodes rid their disks of all that is older
	OpenMembers   = "members/"     // ID: peerv1.MemberRecord
	OpenRemoved   = "removed/"     // ID: peerv1.RemovedRecord
	OpenHeld      = "held"         // peerv1.HoldRecord after the recovery of a lost majority, until an operator confirms
	OpenRecovered = "recovered"    // the node that has gone on alone, until it has the keys
	OpenFormat    = "format"       // 8 bytes, big endian; see FormatOf
	OpenRestart   = "restart"      // peerv1.RestartGrant
	OpenPreferred = "preferred"    // the datacenter in which the leader should be
)

// FormatOf returns the format of the cluster in a view. Whoever writes what an earlier version
// would misread asks first, on the view of the transaction that writes it, and otherwise writes
// what the earlier version does:
//
//	if FormatOf(tx.View) >= 2 {
//		record.Scope = scope // format 1 would take the token for one without limits
//	}
//
// The format never goes down, so the answer needs no guard. Reading needs no question, because
// records of each format may be there for ever. Fields that an earlier version may ignore need none
// either.
func FormatOf(v *View) uint32 {
	b, _ := v.Open(OpenFormat)
	return FormatIn(b)
}

// Format is FormatOf for engines, which have no view.
func (p *part) Format() uint32 { return FormatOf(p.tx.View) }

// Shred implements engine.Shred.
func (p *part) Shred() { p.tx.PutOpen(OpenShred, []byte("key")) }

// FormatIn reads the record of the format.
func FormatIn(b []byte) uint32 {
	if len(b) != 8 {
		return 1 // a cluster of the first release has no record of it
	}
	return uint32(binary.BigEndian.Uint64(b))
}

// EncodeFormat writes it.
func EncodeFormat(format uint32) []byte { return binary.BigEndian.AppendUint64(nil, uint64(format)) }

// Cluster returns the id of the cluster, "" before it is made.
func Cluster(s *fsm.State) string {
	r, _ := s.Get(fsm.Open(OpenCluster))
	return string(r.Value)
}

// Unsealed returns the view of a state. A state in which the cluster is sealed has none, even while
// this node still has the keys.
func Unsealed(s *fsm.State) (*View, error) {
	v, ok := From(s)
	if !ok {
		return nil, ErrSealed
	}
	if _, ordered := s.Get(SealOrder); ordered {
		return nil, ErrSealed
	}
	return v, nil
}

// SealOrder exists while the cluster is sealed by order.
var SealOrder = fsm.Open(OpenSealed)

// ErrSealed is the answer of a sealed node.
var ErrSealed = fault.New(fault.Sealed, "the node is sealed; unseal the cluster with 'conclave operator unseal'")

// ClusterName is for people. Vault makes one up, too.
func ClusterName(id string) string { return "conclave-" + id[:min(8, len(id))] }

// OrderSeal seals all nodes with the commit.
func (t *Tx) OrderSeal(now time.Time) error {
	when, err := proto.Marshal(timestamppb.New(now))
	if err == nil {
		t.PutOpen(OpenSealed, when)
	}
	return err
}
