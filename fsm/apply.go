package fsm

import (
	"bytes"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// Apply implements raft.FSM. It returns the []Verdict of the entry, in the order of its
// transactions, or an error when the node must stop.
func (f *FSM) Apply(log *raft.Log) any { return f.ApplyBatch([]*raft.Log{log})[0] }

// StoreConfiguration implements raft.ConfigurationStore.
func (f *FSM) StoreConfiguration(index uint64, _ raft.Configuration) {
	f.Apply(&raft.Log{Index: index, Type: raft.LogConfiguration})
}

// ApplyBatch implements raft.BatchingFSM. The state that includes the batch is published before it
// returns, and so before anybody learns a verdict.
func (f *FSM) ApplyBatch(logs []*raft.Log) []any {
	f.lock()
	defer f.unlock()
	results := make([]any, len(logs))
	if f.failed == nil {
		f.follow(logs, results)
	}
	for i := range results {
		if results[i] == nil {
			results[i] = f.failed
		}
	}
	return results
}

// follow applies entries up to the first that it cannot apply. Those before it are committed, so
// they are published and their proposers told.
func (f *FSM) follow(logs []*raft.Log, results []any) {
	for i := 0; i < len(logs) && f.failed == nil; i++ {
		var verdicts []Verdict
		if verdicts, f.failed = f.applyOne(logs[i]); f.failed == nil {
			results[i] = verdicts
		}
	}
	if err := f.publish(); err != nil {
		f.failed = err
		clear(results)
	}
}

func (f *FSM) applyOne(log *raft.Log) ([]Verdict, error) {
	if log.Index <= f.draft.index {
		return nil, fault.New(fault.Internal, "entry %d of the log comes after entry %d", log.Index, f.draft.index)
	}
	switch log.Type {
	case raft.LogConfiguration:
		// Readers wait for the index that the leader has committed, whatever kind of entry is
		// there.
		if !inject.Off("count-configurations") {
			f.draft.advance(log.Index)
		}
		return nil, nil
	case raft.LogCommand:
		if err := f.entry.decode(log.Data); err != nil {
			return nil, fault.Wrap(err, fault.Internal, "entry %d of the log cannot be applied", log.Index)
		}
		defer f.entry.reset()
		f.draft.advance(log.Index)
		f.ahead.stopped = f.ahead.stopped || slices.ContainsFunc(f.entry.changes, func(c Change) bool { return c.Name[0] != 's' })
		if f.views.wanted() {
			f.changes = slices.Grow(f.changes, len(f.entry.changes))
		}
		verdicts := make([]Verdict, len(f.entry.txns))
		for i := range f.entry.txns {
			verdicts[i] = f.judge(&f.entry.txns[i])
		}
		return verdicts, nil
	default:
		return nil, fault.New(fault.Internal, "entry %d of the log is of the unknown type %v", log.Index, log.Type)
	}
}

func (f *FSM) judge(t *Txn) Verdict {
	v := Verdict{Revision: f.draft.index}
	for _, g := range t.Guards {
		if f.draft.revision(g.Name) != g.Revision {
			v.Failed = append(v.Failed, Name(strings.Clone(string(g.Name))))
		}
	}
	if v.Committed() {
		for _, c := range t.Changes {
			f.change(c)
		}
	}
	return v
}

func (f *FSM) change(c Change) {
	var a Applied
	if c.Value == nil {
		name, found := f.draft.delete(c.Name)
		if !found {
			return
		}
		a = Applied{Name: name, Revision: f.draft.index}
	} else {
		// The copy lets go of the entry, which may be far larger than the value.
		r := &Record{Value: bytes.Clone(c.Value), Revision: f.draft.index}
		if c.Resealed {
			if r.Revision = f.draft.revision(c.Name); r.Revision == 0 {
				return
			}
		}
		a = Applied{Name: f.draft.put(c.Name, r), Value: r.Value, Revision: r.Revision, Resealed: c.Resealed}
	}
	if f.views.wanted() {
		f.changes = append(f.changes, a)
		f.ahead.offer(f.views.deriver, f.changes)
	}
}

// publish makes the draft the newest state. When it fails, nothing of the batch is seen.
func (f *FSM) publish() error {
	next, changes := f.draft.freeze(), f.changes
	f.changes = nil
	f.ahead.finish()
	if err := f.options.Admit(next); err != nil {
		return err
	}
	if err := f.views.follow(f.State(), next, changes); err != nil {
		return err
	}
	f.state.Store(next)
	f.waiting.wake(next.index)
	return nil
}
