package state

import (
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/fsm"
)

// The keyring gets a new key term now and then. From that entry of the log on, every unsealed node
// seals under it. What was sealed before stays readable, and is sealed anew piece by piece.

// turn takes over what the keyring is now, for all namespaces that are open.
func (d *Deriver) turn(wrapped []byte) error {
	if d.Keyring == nil {
		return nil
	}
	ring := d.Keyring(wrapped)
	if d.blind = ring == nil; d.blind {
		return nil
	}
	d.ring = ring
	for _, homes := range []map[string]*home{d.homes, d.opening, d.closing} {
		for id, h := range homes {
			if id == "" {
				h.keys.Store(ring.Namespace(""))
				continue
			}
			path := KeysPrefix + id
			it, ok := d.items.Get(h.above.prefix + path)
			if !ok && d.closing[id] != nil {
				continue // a record will bring its keys, if they come back
			}
			if !ok {
				return errRecord
			}
			r, err := it.open(path)
			if err != nil {
				return err
			}
			h.keys.Store(d.tenant(id, r.Value))
			secret.Wipe(r.Value)
		}
	}
	return nil
}

func (d *Deriver) tenant(id string, own []byte) *keyring.Namespace {
	key := secret.Copy(own)
	defer key.Wipe()
	return d.ring.Tenant(id, key)
}

// term is that under which the record is sealed.
func (it *item) term() int {
	sealed := it.sealed
	if it.home.id != "" {
		sealed = sealed[min(len(sealed), 1+idSize):]
	}
	return int(keyring.TermOf(sealed))
}

func (d *Deriver) countTerm(it *item, sign int) {
	term := it.term()
	for len(d.terms) < term {
		d.terms = append(d.terms, 0)
	}
	if term > 0 {
		d.terms[term-1] += sign
	}
}

// Outdated returns how many records of open namespaces are sealed under earlier key terms than the
// newest, and how many there are in all.
func (v *View) Outdated(newest uint32) (outdated, all int) {
	for i, n := range v.terms {
		if all += n; i+1 < int(newest) {
			outdated += n
		}
	}
	return outdated, all
}

// A transaction that seals records anew has so many of them, or bytes, at most. Between them others
// write.
const (
	resealRecords = 500
	resealBytes   = 1 << 20
)

// Reseal returns a transaction that seals records anew which are sealed under earlier key terms
// than the newest, from a place on, and the place after them: "" at the end. Nobody takes these
// records for changed.
func (v *View) Reseal(newest uint32, from string) (txn fsm.Txn, next string, err error) {
	if v.Passive() != nil { // the primary does it
		return txn, "", nil
	}
	size, seen := 0, 0
	v.items.Ascend(from, func(whole string, it *item) bool {
		h := v.homes[it.home.id] // that of the record may have the keys of before it was sealed
		if seen++; (h == nil || it.term() >= int(newest)) && seen < 100*resealRecords {
			return true
		}
		if seen >= 100*resealRecords || len(txn.Changes) == resealRecords || len(txn.Changes) > 0 && size+len(it.sealed) > resealBytes {
			next = whole
			return false
		}
		var plain []byte
		if plain, err = h.open(it.name, it.sealed); err != nil {
			return false
		}
		value := h.seal(it.name, plain)
		if r, _ := v.state.Get(it.name); IsCopy(r.Value) {
			value = asCopy(it.position, value)
		}
		txn.Guards = append(txn.Guards, fsm.Guard{Name: it.name, Revision: it.revision})
		txn.Changes = append(txn.Changes, fsm.Change{Name: it.name, Value: value, Resealed: true})
		secret.Wipe(plain)
		size += len(it.sealed)
		return true
	})
	if len(txn.Changes) > 0 {
		// Only in this term of the leader, or one that sleeps could seal under an earlier key term.
		txn.Guards = append(txn.Guards, v.state.SameTerm())
	}
	return txn, next, err
}

// SnapshotTerm returns the key term that authenticates a snapshot of a state: the newest one.
func SnapshotTerm(s *fsm.State) uint32 {
	wrapped, _ := s.Get(fsm.Open(OpenKeyring))
	return keyring.TermIn(wrapped.Value)
}
