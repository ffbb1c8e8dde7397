package fsm

import (
	"encoding/binary"
	"slices"
	"strings"
)

const (
	// degree makes nodes of up to 31 records. A small transaction copies a node a level, so wider
	// ones make writes dearer; narrower ones make reads so.
	degree = 16

	checkpointEvery = 1024
	checkpointsKept = 16
)

// draft is a state that is being written. It has one owner; freeze makes a State of it for
// everybody else.
type draft struct {
	records     tree
	sum         sum
	index       uint64
	checkpoints []Checkpoint
	hasher      *hasher
}

func newDraft() *draft {
	return &draft{
		records: newTree(),
		hasher:  newHasher(),
	}
}

// freeze returns the state as it is now. Copy gives the draft's own tree a new identity as well,
// after which both trees copy a node before they write to it. It is therefore a write, and no
// published tree may ever be copied.
func (d *draft) freeze() *State {
	s := &State{records: d.records.Copy(), sum: d.sum, index: d.index, checkpoints: d.checkpoints}
	if r, ok := s.Get(Open("epoch")); ok && len(r.Value) == 8 {
		s.epoch = binary.BigEndian.Uint64(r.Value)
	}
	return s
}

// advance moves on to an index whose entry has not been judged yet.
func (d *draft) advance(index uint64) {
	// Raft keeps some entries to itself, so the multiple may never be seen: what counts is that it
	// has been passed.
	if passed := (index - 1) / checkpointEvery * checkpointEvery; passed > 0 && passed >= d.index {
		kept := d.checkpoints[max(0, len(d.checkpoints)+1-checkpointsKept):]
		d.checkpoints = append(slices.Clip(kept), Checkpoint{passed, d.sum.digest()})
	}
	d.index = index
}

func (d *draft) revision(name Name) uint64 {
	if found, ok := d.records.Get(newItem(name, nil)); ok {
		return found.record.Revision
	}
	return 0
}

// put stores a record and returns the name that it keeps: a copy, for name may be a small part of a
// large entry.
func (d *draft) put(name Name, r *Record) Name {
	name = Name(strings.Clone(string(name)))
	if old, replaced := d.records.Set(newItem(name, r)); replaced {
		d.hasher.remove(&d.sum, name, old.record)
	}
	d.hasher.add(&d.sum, name, r)
	return name
}

// delete removes a record and returns the name under which it was kept, or false when there was
// none.
func (d *draft) delete(name Name) (Name, bool) {
	old, found := d.records.Delete(newItem(name, nil))
	if found {
		d.hasher.remove(&d.sum, old.name, old.record)
	}
	return old.name, found
}
