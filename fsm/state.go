package fsm

import (
	"encoding/binary"
	"iter"
	"strings"
)

// Record is a value and the index of its last change. The value must not be altered.
type Record struct {
	Value    []byte
	Revision uint64
}

// State is all records as they were after an index. It never changes, and it may be read by any
// number of goroutines for as long as they like; what later states have in common with it exists
// once.
type State struct {
	records     tree
	sum         sum
	index       uint64
	epoch       uint64
	checkpoints []Checkpoint
	derived     any
}

// item is a record in the tree. The first bytes of the name are kept in the node itself: sealed
// names are random, so the search for one hardly ever has to fetch another name from memory.
type item struct {
	start  uint64
	name   Name
	record *Record
}

func newItem(name Name, r *Record) item {
	var start [8]byte
	copy(start[:], name)
	return item{binary.BigEndian.Uint64(start[:]), name, r}
}

func less(a, b item) bool {
	if a.start != b.start {
		return a.start < b.start
	}
	return a.name < b.name
}

// Get returns the record of a name.
func (s *State) Get(name Name) (Record, bool) {
	found, ok := s.records.Get(newItem(name, nil))
	if !ok {
		return Record{}, false
	}
	return *found.record, true
}

// Scan yields the records whose names begin with prefix, in the order of their names.
func (s *State) Scan(prefix Name) iter.Seq2[Name, Record] {
	return func(yield func(Name, Record) bool) {
		s.records.Ascend(newItem(prefix, nil), func(i item) bool {
			return strings.HasPrefix(string(i.name), string(prefix)) && yield(i.name, *i.record)
		})
	}
}

// Len is the number of records.
func (s *State) Len() int { return s.records.Len() }

// Index is the newest Raft index that the state includes.
func (s *State) Index() uint64 { return s.index }

// Epoch is the number in the open record "epoch": 8 bytes, big-endian. It is 0 before there is one.
func (s *State) Epoch() uint64 { return s.epoch }

// Digest is equal for equal records, on every node and after every restore. It takes no part of the
// index.
func (s *State) Digest() [32]byte { return s.sum.digest() }

// Derived is what the Deriver has made of the records, or nil while there is no Deriver.
func (s *State) Derived() any { return s.derived }

// Checkpoint is the digest of the state at a multiple of 1,024. Nodes publish different states,
// since each batches the log in its own way, but they all pass the same checkpoints.
type Checkpoint struct {
	Index  uint64
	Digest [32]byte
}

// Checkpoints returns the newest checkpoints, the oldest first. A node has none of before its last
// restore.
func (s *State) Checkpoints() []Checkpoint { return s.checkpoints }

// After yields the records whose names come after the given one, in the order of their names.
func (s *State) After(name Name) iter.Seq2[Name, Record] {
	return func(yield func(Name, Record) bool) {
		s.records.Ascend(newItem(name, nil), func(i item) bool { return i.name == name || yield(i.name, *i.record) })
	}
}
