package keyterm

import (
	"encoding/binary"

	"github.com/conclave-secrets/conclave/core/cutoff"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
)

// A retired key term still decrypts records, but authenticates nothing: no batch token, snapshot or
// proof between nodes. Terms are retired when somebody outside the cluster may have them. An
// ordinary rotation retires none.

// These records are in the open area, because a passive cluster can write nothing that is
// replicated.
const (
	// openUnpaired exists from the end of a pairing until the next key term begins.
	openUnpaired = "seal/unpaired"
	// openExposed is the newest term that the replaced shares of a follower cluster open: 4 bytes,
	// big endian.
	openExposed = "seal/exposed"
)

// NoteUnpaired makes the next rotation retire the key terms that the former partner has.
func NoteUnpaired(tx *state.Tx) { tx.PutOpen(openUnpaired, []byte{1}) }

// Exposed returns the newest key term that replaced shares of a follower cluster open, or 0.
func Exposed(v *state.View) uint32 {
	if b, _ := v.Open(openExposed); len(b) == 4 {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

// NoteExposed makes the cluster retire all key terms up to one as soon as it serves. A term that
// the cluster does not have is ignored.
func NoteExposed(tx *state.Tx, term uint32) {
	if wrapped, _ := tx.View.Open(state.OpenKeyring); term > Exposed(tx.View) && term <= keyring.TermIn(wrapped) {
		tx.PutOpen(openExposed, binary.BigEndian.AppendUint32(nil, term))
	}
}

// LimitExposed is for a transaction that replaces all key terms after the shared ones.
func LimitExposed(tx *state.Tx, shared uint32) {
	if Exposed(tx.View) > shared {
		tx.PutOpen(openExposed, binary.BigEndian.AppendUint32(nil, shared))
	}
}

// isExposed reports whether an exposed term is not retired yet.
func isExposed(tx *state.Tx) (bool, error) {
	term := Exposed(tx.View)
	if term == 0 {
		return false, nil
	}
	table, err := cutoff.Load(tx)
	return term >= table.LeastTerm, err
}

// retire retires all existing key terms if there is a reason. The transaction begins the next one.
func (s *Store) retire(tx *state.Tx, rekey bool) error {
	_, unpaired := tx.Open(openUnpaired)
	exposed, err := isExposed(tx)
	if err != nil || !rekey && !unpaired && !exposed {
		return err
	}
	table, err := cutoff.Load(tx)
	if err != nil {
		return err
	}
	if unpaired {
		tx.PutOpen(openUnpaired, nil)
	}
	table.LeastTerm = s.Term() + 1
	return table.Save(tx)
}
