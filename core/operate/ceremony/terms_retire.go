package ceremony

import (
	"encoding/binary"

	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
)

// A retired key term still decrypts records, but authenticates nothing: no batch token, snapshot or
// proof between nodes. Terms are retired when somebody outside the cluster may have them. An
// ordinary rotation retires none.

// These records are in the open area, because a passive cluster can write nothing that is
// replicated. Each is a key term: 4 bytes, big endian.
const (
	// openUnpaired is the newest term that a former partner has, until this cluster begins another.
	openUnpaired = "seal/unpaired"
	// openExposed is the newest term that the replaced shares of a follower cluster open.
	openExposed = "seal/exposed"
)

func noted(v *state.View, path string) uint32 {
	if b, _ := v.Open(path); len(b) == 4 {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

func note(tx *state.Tx, path string, term uint32) {
	tx.PutOpen(path, binary.BigEndian.AppendUint32(nil, term))
}

// NoteUnpaired makes the next rotation retire the key terms that the former partner has.
func NoteUnpaired(tx *state.Tx) {
	wrapped, _ := tx.Open(state.OpenKeyring)
	note(tx, openUnpaired, keyring.TermIn(wrapped))
}

// Exposed returns the newest key term that replaced shares of a follower cluster open, or 0.
func Exposed(v *state.View) uint32 { return noted(v, openExposed) }

// NoteExposed makes the cluster retire all key terms up to one as soon as it serves. A term that
// the cluster does not have is ignored.
func NoteExposed(tx *state.Tx, term uint32) {
	if wrapped, _ := tx.View.Open(state.OpenKeyring); term > Exposed(tx.View) && term <= keyring.TermIn(wrapped) {
		note(tx, openExposed, term)
	}
}

// LimitExposed is for a transaction that replaces all key terms after the shared ones.
func LimitExposed(tx *state.Tx, shared uint32) {
	for _, path := range []string{openExposed, openUnpaired} {
		if noted(tx.View, path) > shared {
			note(tx, path, shared)
		}
	}
}

// isExposed reports whether an exposed term is not retired yet.
func isExposed(tx *state.Tx) (bool, error) { return isInUse(tx, Exposed(tx.View)) }

// isInUse reports whether a term is not 0, and not retired yet.
func isInUse(tx *state.Tx, term uint32) (bool, error) {
	if term == 0 {
		return false, nil
	}
	table, err := cutoff.Load(tx)
	return term >= table.LeastTerm, err
}

// retire retires all existing key terms if there is a reason. The transaction begins the next one.
func (s *Terms) retire(tx *state.Tx, rekey bool) error {
	if _, unpaired := tx.Open(openUnpaired); unpaired {
		tx.PutOpen(openUnpaired, nil)
	}
	due, err := isInUse(tx, max(noted(tx.View, openUnpaired), Exposed(tx.View)))
	if err != nil || !rekey && !due {
		return err
	}
	table, err := cutoff.Load(tx)
	if err != nil {
		return err
	}
	table.LeastTerm = s.Term() + 1
	return table.Save(tx)
}
