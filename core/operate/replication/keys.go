package replication

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"strconv"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/core/operate/ceremony"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
)

// The follower gets the keyring and wraps it by its own root key. No root key and no key share
// leaves its cluster, so a rekey on one side does not concern the other.

var keysInfo = []byte("conclave keyring for a follower cluster")

// keysSum changes with all that exportKeys sends.
func keysSum(v *state.View) []byte {
	h := sha256.New()
	for _, path := range []string{state.OpenKeyring, state.OpenCA, state.OpenFormer, state.OpenPartnerCA} {
		b, _ := v.Open(path)
		fmt.Fprintf(h, "%d %s", len(b), b)
	}
	_, _ = h.Write(v.TimeOrders())
	return h.Sum(nil)
}

// exportKeys encrypts the keyring to a receiver. It is never older than the view.
func (s *Store) exportKeys(v *state.View, r *peerv1.PairRecord, receiver []byte) (out *peerv1.LinkKeys, err error) {
	own, key := s.keys().Ring(), secret.Own(random(seal.KeySize))
	ring := own.Foreign()
	defer own.Wipe()
	defer ring.Wipe()
	defer key.Wipe()
	out = &peerv1.LinkKeys{Sum: keysSum(v), TimeOrders: v.TimeOrders()}
	if out.Key, err = seal.HandOver(key, receiver, keysInfo); err != nil {
		return nil, err
	}
	if out.Keyring, err = ring.Wrap(key); err != nil {
		return nil, err
	}
	if out.Authorities, err = authority.OfClients(v.State()); err != nil {
		return nil, err
	}
	return out, s.host.Note("dr/keyring-sent", audit.Field{Name: "partner", Value: r.Partner}, audit.Field{Name: "term", Value: strconv.Itoa(int(ring.Term()))})
}

// takeKeys asks the primary for its keyring and what goes with it. Installing a keyring that lacks
// some of this cluster's key terms deletes records, so it waits until a complete copy has arrived.
func (s *Store) takeKeys(ctx context.Context, l *session) error {
	receiver, err := seal.NewReceiver()
	if err != nil {
		return err
	}
	out, err := l.ask(ctx, &peerv1.LinkRequest{Receiver: receiver.PublicKey()})
	if err != nil {
		return err
	}
	key, err := receiver.Open(keysInfo, out.Keys.GetKey())
	if err != nil {
		return err
	}
	defer key.Wipe()
	keys := out.Keys
	keys.Key = key.Expose()
	ring, err := keyring.Unwrap(key, "", keys.Keyring)
	if err != nil {
		return err
	}
	defer ring.Wipe()
	postponed := false
	err = s.change(ctx, func(tx *state.Tx, r *peerv1.PairRecord) error {
		if r.Role != follower {
			return errOvertaken
		}
		own := s.keys().Ring()
		defer own.Wipe()
		if postponed = own.Shared(ring) < own.Term() && isWhole(r); !postponed {
			return nil
		}
		if r.NextKeys == nil {
			r.Cursor = nil // only a full copy replaces all that the installation deletes
		}
		r.NextKeys, r.KeysSum = keys, keys.Sum
		return nil
	})
	if err != nil || postponed {
		return err
	}
	return s.install(ctx, keys)
}

// install makes the keys of the primary those of this cluster. Their field key is not encrypted.
func (s *Store) install(ctx context.Context, keys *peerv1.LinkKeys) error {
	key := secret.Copy(keys.Key)
	defer key.Wipe()
	ring, err := keyring.Unwrap(key, "", keys.Keyring)
	if err != nil {
		return err
	}
	defer ring.Wipe()
	if err := s.adopt(ctx, ring); err != nil {
		return err
	}
	return s.change(ctx, func(tx *state.Tx, r *peerv1.PairRecord) error {
		if r.Role != follower {
			return errOvertaken
		}
		if !bytes.Equal(tx.View.TimeOrders(), keys.TimeOrders) {
			tx.PutOpen(state.OpenCopiedTime, keys.TimeOrders)
		}
		authority.TrustPartner(tx, keys.Authorities)
		r.NextKeys, r.KeysSum = nil, keys.Sum
		return nil
	})
}

// adopt makes a keyring that of this cluster. As a rule it is the present one with more key terms.
// That of a new follower has none in common with it, and a former primary may have begun terms of
// its own. What is sealed under those goes first, but for the records that the cluster keeps.
func (s *Store) adopt(ctx context.Context, ring *keyring.Keyring) error {
	for done := false; !done; {
		err := s.commit(ctx, func(tx *state.Tx, r *peerv1.PairRecord) ([]fsm.Change, error) {
			if r.Role != follower {
				return nil, errOvertaken
			}
			tx.Open(state.OpenKeyring)
			own := s.keys().Ring()
			defer own.Wipe()
			shared := own.Shared(ring)
			if done = shared == own.Term(); done && shared == ring.Term() {
				return nil, nil
			} else if done {
				return nil, s.putKeyring(tx, ring)
			}
			keep, drop := unreadable(tx.View, shared)
			if _, frozen := tx.View.Open(state.OpenFrozen); frozen && len(drop) < pageRecords {
				done = true
				return s.replaceKeyring(tx, ring, shared, keep, drop)
			}
			if r.CurrentAsOf, r.Retained = 0, false; r.Arriving == nil { // or the inbox replaces what is dropped
				r.Cursor = nil
			}
			if len(drop) < pageRecords {
				tx.PutOpen(state.OpenFrozen, []byte{1})
				tx.EndComputed()
			}
			return drop, nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) putKeyring(tx *state.Tx, ring *keyring.Keyring) error {
	wrapped, err := s.keys().Wrap(ring, nil)
	tx.PutOpen(state.OpenKeyring, wrapped)
	return err
}

// unreadable returns records that are sealed under later key terms than the shared ones: those that
// the cluster keeps, and the removal of some of the others.
func unreadable(v *state.View, shared uint32) (keep []fsm.Name, drop []fsm.Change) {
	own := kept(v)
	for name, record := range v.State().After(sealedNames) {
		switch {
		case state.KeyTermOf(record.Value) <= shared:
		case own[name]:
			keep = append(keep, name)
		default:
			if drop = append(drop, fsm.Change{Name: name}); len(drop) == pageRecords {
				return keep, drop
			}
		}
	}
	return keep, drop
}

// replaceKeyring seals the records that stay by the new keyring, in the transaction that brings it.
func (s *Store) replaceKeyring(tx *state.Tx, ring *keyring.Keyring, shared uint32, keep []fsm.Name, changes []fsm.Change) ([]fsm.Change, error) {
	if len(keep) > (fsm.MaxRecords-pageRecords)/2-8 {
		return nil, fault.New(fault.Precondition, "this cluster has issued too many certificates or join tokens to adopt the primary's keys; use a new cluster")
	}
	root := ring.Namespace("")
	for _, name := range keep {
		moved, err := tx.View.Move(name, root)
		if err != nil {
			return nil, err
		}
		changes = append(changes, moved...)
	}
	ceremony.LimitExposed(tx, shared)
	if shared == 0 {
		tx.PutOpen(openOrigin, []byte{1})
	}
	tx.PutOpen(state.OpenFrozen, nil)
	tx.EndComputed()
	return changes, s.putKeyring(tx, ring)
}

// thaw ends what a replacement of the keyring has left that was broken off.
func (s *Store) thaw(ctx context.Context) error {
	return s.change(ctx, func(tx *state.Tx, _ *peerv1.PairRecord) error {
		if _, frozen := tx.Open(state.OpenFrozen); frozen {
			tx.PutOpen(state.OpenFrozen, nil)
		}
		return nil
	})
}
