package fsm

import (
	"cmp"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// Limits of what is replicated. They keep the time short that a node spends in one entry, during
// which it answers no heartbeat.
const (
	MaxName    = 160     // bytes of a name
	MaxRecords = 4096    // guards of a transaction, and likewise its changes
	MaxTxn     = 4 << 20 // Txn.Size of a transaction
	MaxTxns    = 4096    // transactions in an entry
	MaxEntry   = 8 << 20 // sum of Txn.Size in an entry
)

// Name is the key of a record: "o/" and a path in clear in the open area, "s" and 32 bytes of a
// keyed hash elsewhere.
type Name string

// Open returns the name of a record of the open area.
func Open(path string) Name { return Name("o/" + path) }

// Sealed returns the name that a keyed hash stands for.
func Sealed(hash [32]byte) Name { return Name("s" + string(hash[:])) }

// valid keeps paths in clear out of the state, should a caller forget to seal one (by G6).
func (n Name) valid() bool {
	if strings.HasPrefix(string(n), "o/") {
		return len(n) > len("o/") && len(n) <= MaxName
	}
	return len(n) == 1+32 && n[0] == 's'
}

// Guard is what must hold for a transaction to commit: the revision of a record, or 0 for its
// absence.
type Guard struct {
	Name     Name
	Revision uint64
}

// Change puts a value, or deletes the record when the value is nil.
type Change struct {
	Name  Name
	Value []byte
	// Resealed says that the value means what the one before has meant. The record keeps its
	// revision, so that nobody takes it for changed. Without a record nothing happens.
	Resealed bool
}

// Txn makes all of its changes when all of its guards hold, and none otherwise. The order of the
// guards, and that of the changes, means nothing: a name occurs once in each. An empty transaction
// always commits.
type Txn struct {
	Guards  []Guard
	Changes []Change
}

// Verdict is what became of a transaction.
type Verdict struct {
	// Revision is the index at which the transaction was judged. Records that it has put carry it.
	Revision uint64
	// Failed names the guards that did not hold.
	Failed []Name
}

// Committed reports whether the changes were made.
func (v Verdict) Committed() bool { return len(v.Failed) == 0 }

// Size is the number of bytes that the transaction takes in an entry.
func (t *Txn) Size() int {
	size := txnOverhead + len(t.Guards)*guardOverhead + len(t.Changes)*changeOverhead
	for i := range t.Guards {
		size += len(t.Guards[i].Name)
	}
	for i := range t.Changes {
		size += len(t.Changes[i].Name) + len(t.Changes[i].Value)
	}
	return size
}

// Check reports why Encode would refuse the transaction.
func (t *Txn) Check() error {
	_, err := t.normal()
	return err
}

// normal returns the transaction with guards and changes in the order of their names, and leaves t
// as it is.
func (t *Txn) normal() (Txn, error) {
	if len(t.Guards) > MaxRecords || len(t.Changes) > MaxRecords {
		return Txn{}, fault.New(fault.Invalid, "a transaction can touch at most %d records; split it", MaxRecords)
	}
	if t.Size() > MaxTxn {
		return Txn{}, fault.New(fault.Invalid, "a transaction can hold at most %d MiB; split it", MaxTxn>>20)
	}
	guards, err := inOrder(t.Guards, func(g Guard) Name { return g.Name })
	if err != nil {
		return Txn{}, err
	}
	changes, err := inOrder(t.Changes, func(c Change) Name { return c.Name })
	return Txn{Guards: guards, Changes: changes}, err
}

func inOrder[T any](list []T, name func(T) Name) ([]T, error) {
	byName := func(a, b T) int { return cmp.Compare(name(a), name(b)) }
	if !slices.IsSortedFunc(list, byName) {
		list = slices.Clone(list)
		slices.SortFunc(list, byName)
	}
	for i := range list {
		if !name(list[i]).valid() {
			return nil, fault.New(fault.Invalid, "a record name must be encrypted, or plaintext of at most %d bytes", MaxName)
		}
		if i > 0 && name(list[i]) == name(list[i-1]) {
			return nil, fault.New(fault.Invalid, "a transaction contains the same record twice")
		}
	}
	return list, nil
}
