package snapshot

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
)

// Nobody can decrypt a sealed namespace during a restore. Its records are parked in the new cluster
// as they are (see state.Park), together with the old keyring, which only its key holders can open.
// Their first unseal restores the records. Until then they are part of the new cluster's snapshots.

// noteSealed reports a sealed namespace. It is locked as well if its permissions changed after the
// snapshot, because the restore cannot undo what it cannot read.
func (r *rebuilder) noteSealed(path string, record *peerv1.NamespaceRecord) {
	r.out.SealedNamespaces = append(r.out.SealedNamespaces, path)
	if slices.ContainsFunc(r.request.Changes, func(c *conclavev1.SnapshotChange) bool { return within(c.Namespace, path) }) {
		record.Locked = true
		r.out.Notes = append(r.out.Notes, "the sealed namespace "+path+" changed after the snapshot and is locked: 'conclave namespace unlock' unlocks it with the permissions from the snapshot")
	}
}

// within reports whether a namespace is another one or lies in it.
func within(path, outer string) bool { return outer == "" || strings.HasPrefix(path+"/", outer+"/") }

// keyHolders copies what the key shares of a namespace are checked against.
func (r *rebuilder) keyHolders(ctx context.Context, parent *namespace, id string, sealed bool) error {
	saved, err := parent.get(state.SealsPrefix + id)
	if err != nil || saved == nil {
		return err
	}
	holders := new(peerv1.NamespaceSealRecord)
	if err := proto.Unmarshal(saved.Value, holders); err != nil || len(holders.PublicKey) == 0 {
		return err // unconfirmed shares open nothing
	}
	holders.Scope = cmp.Or(holders.Scope, parent.origin+"/"+id)
	if sealed {
		saved.Index.Description = strings.Join(r.await(strings.Fields(saved.Index.Description)), " ")
		if holders.Restored == nil {
			if holders.Restored, err = parent.wrapRing(holders.PublicKey, id); err != nil {
				return err
			}
		}
	}
	return r.write(ctx, parent.id, state.SealsPrefix+id, holders, saved.Index)
}

// await takes the IDs whose records wait for a sealed namespace in the source, marks them for
// parking, and returns the IDs that wait in the cluster: each namespace and its parked form. If the
// source has both, the former is only what an interrupted unseal has left.
func (r *rebuilder) await(ids []string) (waiting []string) {
	listed, parked := map[string]bool{}, map[string]bool{}
	for _, id := range ids {
		listed[id], parked[state.ParkedID(id)] = true, true
	}
	for _, id := range ids {
		r.parking[id] = !listed[state.ParkedID(id)]
		if !parked[id] {
			waiting = append(waiting, id, state.ParkedID(id))
		}
	}
	return waiting
}

func ringInfo(id string) []byte { return []byte("conclave restored keyring " + id) }

// wrapRing encrypts the keyring of the source for the key holders of a namespace.
func (s *source) wrapRing(publicKey []byte, id string) (r *peerv1.NamespaceSealRecord_Restored, err error) {
	random := make([]byte, seal.KeySize)
	_, _ = rand.Read(random)
	key, ring := secret.Own(random), s.ring.Foreign()
	defer key.Wipe()
	defer ring.Wipe()
	r = &peerv1.NamespaceSealRecord_Restored{Origin: s.origin}
	if r.Keyring, err = ring.Wrap(key); err != nil {
		return nil, err
	}
	r.Key, err = seal.HandOver(key, publicKey, ringInfo(id))
	return r, err
}

// park copies the records of the sealed namespaces. The records that list their IDs are queued
// before, or the leader would remove them.
func (r *rebuilder) park(ctx context.Context, from *source) error {
	if len(r.parking) == 0 {
		return nil
	}
	return from.records.each(func(name fsm.Name, value []byte) error {
		if !r.parking[state.NamespaceOf(value)] {
			return ctx.Err()
		}
		r.out.Records++
		change := fsm.Change{Name: name, Value: state.Park(value)}
		return r.batch.add(ctx, "", len(value), func(tx *state.Tx) error { tx.PutStored(change); return nil })
	})
}

// parked are the parked records of a state.
type parked struct{ state *fsm.State }

func (p parked) get(name fsm.Name) ([]byte, error) {
	r, _ := p.state.Get(name)
	value, _ := state.Unpark(r.Value)
	return value, nil
}

func (p parked) each(visit func(fsm.Name, []byte) error) error {
	for name, r := range p.state.Scan(fsm.Sealed([32]byte{})[:1]) {
		if value, ok := state.Unpark(r.Value); ok {
			if err := visit(name, value); err != nil {
				return err
			}
		}
	}
	return nil
}

// Unpark restores the parked records of the namespace with an ID, in the one with the ID parent,
// and returns what it leaves out. Holders is the key of its key holders, and own its key. The
// records appear all at once when the caller stores that key.
func (s *Store) Unpark(ctx context.Context, parent, id string, restored *peerv1.NamespaceSealRecord_Restored, holders *seal.Receiver, own *secret.Bytes) (left []string, err error) {
	key, err := holders.Open(ringInfo(id), restored.Key)
	if err != nil {
		return nil, err
	}
	defer key.Wipe()
	old, err := keyring.Unwrap(key, restored.Origin, restored.Keyring)
	if err != nil {
		return nil, err
	}
	defer old.Wipe()
	root, err := s.Host.View()
	if err != nil {
		return nil, err
	}
	if root.RevisionOf(hold.Restoring) != 0 {
		return nil, fault.New(fault.Precondition, "the restore of the cluster is not finished; enter the key shares again when an operator has finished it")
	}
	b := &restoration{Store: s, request: new(Request), out: new(conclavev1.RestoreSnapshotResponse)}
	b.batch.commit = func(ctx context.Context, do func(*state.Tx) error) error {
		return s.changeExempt(ctx, func(tx *state.Tx) error {
			if err := stillParked(tx, parent, id); err != nil {
				return err
			}
			return do(tx)
		})
	}
	r := b.rebuilder()
	if r.live, err = s.Ring(); err != nil {
		return nil, err
	}
	defer r.live.Wipe()
	r.hidden = map[string]state.Cipher{id: state.NewCipher(r.live, id, own.Expose())}
	from := &source{parked{root.State()}, old, restored.Origin}
	if err := walk(ctx, from.open(id, "", own.Expose()), r); err != nil {
		return nil, err
	}
	if err := b.batch.flush(ctx); err != nil {
		return nil, err
	}
	return b.out.Left, nil
}

// stillParked keeps a slower unseal from overwriting a namespace that serves already.
func stillParked(tx *state.Tx, parent, id string) error {
	above, open := tx.View.In(parent)
	if !open {
		return errClosed
	}
	holders, err := state.Read(tx.In(above), state.SealsPrefix+id, new(peerv1.NamespaceSealRecord))
	if err == nil && holders.Restored == nil {
		err = fault.New(fault.Precondition, "the namespace was unsealed or deleted during the operation")
	}
	return err
}
