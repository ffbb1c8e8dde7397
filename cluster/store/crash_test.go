package store

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// machine has both files in memory. A change of bolt is atomic and lasts at once; of the journal,
// any of the sectors that were not synced may survive a loss of power.
type machine struct {
	logs         map[uint64]raft.Log
	values       map[string][]byte
	seen, synced []byte
	// step runs after each change.
	step func()
}

const smallRing = 32 // sectors

func newMachine() *machine {
	return &machine{
		logs: map[uint64]raft.Log{}, values: map[string][]byte{}, step: func() {},
		seen: make([]byte, smallRing*sectorSize), synced: make([]byte, smallRing*sectorSize),
	}
}

// killed returns the machine as the next process finds it.
func (m *machine) killed() *machine {
	return &machine{maps.Clone(m.logs), maps.Clone(m.values), slices.Clone(m.seen), slices.Clone(m.synced), func() {}}
}

// unpowered returns the machine after a loss of power.
func (m *machine) unpowered(dice *rand.Rand) *machine {
	after, odds := m.killed(), dice.IntN(4)
	for at := 0; at < len(m.seen); at += sectorSize {
		if dice.IntN(4) < odds {
			copy(after.synced[at:at+sectorSize], m.seen[at:])
		}
	}
	copy(after.seen, after.synced)
	return after
}

// open returns a store that moves nothing into bolt by itself, so that a seed decides every step.
func (m *machine) open() (*Store, error) {
	s, err := open(m, ring{file: m, sectors: smallRing}, Options{})
	if err == nil {
		s.journal.piece, s.journal.pending.moving = 6, true
	}
	return s, err
}

func (m *machine) change(f func()) error {
	f()
	m.step()
	return nil
}

func (m *machine) ReadAt(b []byte, at int64) (int, error) { return copy(b, m.seen[at:]), nil }

func (m *machine) WriteAt(b []byte, at int64) (int, error) {
	return len(b), m.change(func() { copy(m.seen[at:at+int64(len(b))], b) })
}
func (m *machine) Sync() error        { return m.change(func() { copy(m.synced, m.seen) }) }
func (m *machine) Close() error       { return nil }
func (m *machine) Stats() bbolt.Stats { return bbolt.Stats{} }

func (m *machine) indexes() []uint64 {
	if len(m.logs) == 0 {
		return []uint64{0}
	}
	return slices.Collect(maps.Keys(m.logs))
}
func (m *machine) FirstIndex() (uint64, error) { return slices.Min(m.indexes()), nil }
func (m *machine) LastIndex() (uint64, error)  { return slices.Max(m.indexes()), nil }
func (m *machine) StoreLog(l *raft.Log) error  { return m.StoreLogs([]*raft.Log{l}) }

func (m *machine) GetLog(index uint64, l *raft.Log) error {
	found, ok := m.logs[index]
	if *l = found; !ok {
		return raft.ErrLogNotFound
	}
	return nil
}

func (m *machine) StoreLogs(logs []*raft.Log) error {
	return m.change(func() {
		for _, l := range logs {
			m.logs[l.Index] = *l
		}
	})
}

func (m *machine) DeleteRange(from, to uint64) error {
	return m.change(func() { maps.DeleteFunc(m.logs, func(i uint64, _ raft.Log) bool { return from <= i && i <= to }) })
}

func (m *machine) Set(key, value []byte) error {
	return m.change(func() { m.values[string(key)] = value })
}

func (m *machine) Get(key []byte) ([]byte, error) {
	if value, ok := m.values[string(key)]; ok {
		return value, nil
	}
	return nil, raftboltdb.ErrKeyNotFound
}

// model is what a store should hold: the data by index, and at 0 the term.
type model map[uint64]string

func contents(s *Store) (model, error) {
	first, err := s.FirstIndex()
	last, err2 := s.LastIndex()
	got := model{0: fmt.Sprint(s.Term())}
	for i := first; i <= last && i > 0; i++ {
		var l raft.Log
		if err := s.GetLog(i, &l); err == nil {
			got[i] = string(l.Data)
		} else if !errors.Is(err, raft.ErrLogNotFound) || i == first || i == last {
			return nil, err
		}
	}
	return got, errors.Join(err, err2)
}

// trial is a seeded history. After each step on the disk a copy of the machine loses power, and
// must then hold the log as it was before the call under way, or as it will be after it.
type trial struct {
	*testing.T
	dice          *rand.Rand
	machine       *machine
	store         *Store
	before, after model
	serial        int // makes the data of each entry unique
	crashes       int
}

func (tr *trial) restart(m *machine, depth int) (*Store, model) {
	m.step = func() { tr.crash(m, depth) }
	s, err := m.open()
	if err != nil {
		tr.Fatalf("crash %d: %v", tr.crashes, err)
	}
	got, err := contents(s)
	if err != nil || !maps.Equal(got, tr.before) && !maps.Equal(got, tr.after) {
		tr.Fatalf("crash %d: %v: the log has %v, want %v or %v", tr.crashes, err, keys(got), keys(tr.before), keys(tr.after))
	}
	return s, got
}

func keys(m model) []uint64 { return slices.Sorted(maps.Keys(m))[min(1, len(m)):] }

func (tr *trial) crash(m *machine, depth int) {
	if depth > 1 {
		return
	}
	tr.crashes++
	next := 2
	if depth == 0 && tr.dice.IntN(8) == 0 {
		next = 1 // the start that follows loses power at each of its steps, too
		tr.restart(m.killed(), next)
	}
	tr.restart(m.unpowered(tr.dice), next)
	// Versions without a journal read bolt alone, unless its format keeps them out.
	if stable := m.values[stableKey]; stable[0] == formatBolt {
		alone := m.killed()
		clear(alone.seen)
		tr.restart(alone, 2)
	}
}

func (tr *trial) append(from uint64, count, size int) error {
	logs := entries(from, from+uint64(count)-1)
	for _, l := range logs {
		tr.serial++
		l.Data = append(fmt.Append(nil, tr.serial), bytes.Repeat([]byte{'.'}, tr.dice.IntN(size))...)
		tr.after[l.Index] = string(l.Data)
	}
	return tr.store.StoreLogs(logs)
}

func (tr *trial) delete(from, to uint64) error {
	maps.DeleteFunc(tr.after, func(i uint64, _ string) bool { return i > 0 && from <= i && i <= to })
	return tr.store.DeleteRange(from, to)
}

func (tr *trial) call() error {
	first, last := bounds(tr.T, tr.store)
	some := max(1, first+tr.dice.Uint64N(last-first+1))
	switch n := tr.dice.IntN(100); {
	case n < 66:
		return tr.append(last+1, 1+tr.dice.IntN(3), 900)
	case n < 70: // up to more than the ring
		return tr.append(last+1, 3, 7000)
	case n < 72: // as after a snapshot from the leader
		return tr.append(last+5, 1, 100)
	case n < 73:
		return tr.append(some, 2, 100)
	case n < 83:
		return tr.store.move()
	case n < 90:
		return tr.delete(0, some)
	case n < 93:
		return tr.delete(some, last)
	case n < 94:
		return tr.store.overwriteJournal()
	case n < 97:
		term := tr.store.Term() + 1
		tr.after[0] = fmt.Sprint(term)
		return tr.store.SetUint64([]byte(currentTerm), term)
	case n < 98:
		if err := tr.store.Close(); err != nil {
			return err
		}
	}
	tr.machine = tr.machine.unpowered(tr.dice)
	tr.store, _ = tr.restart(tr.machine, 0)
	return nil
}

// Whatever step is the last before a loss of power: what was acknowledged is there, what was
// deleted is not, a batch is there whole or not at all, and nothing is taken for damage (by G2).
func TestCrashAtEveryStep(t *testing.T) {
	t.Parallel()
	crashes, run := 0, testsize.Seed(t)
	for seed := range uint64(5) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			tr := &trial{T: t, dice: rand.New(rand.NewPCG(seed, run)), machine: newMachine(), before: model{0: "0"}}
			tr.store, tr.after = tr.restart(tr.machine, 0)
			for range 200 {
				if err := tr.call(); err != nil {
					t.Fatal(err)
				}
				tr.before = maps.Clone(tr.after)
				tr.crash(tr.machine, 0)
				tr.store.recent.clear()
				if got, err := contents(tr.store); err != nil || !maps.Equal(got, tr.after) {
					t.Fatalf("%v: the running store has %v, want %v", err, keys(got), keys(tr.after))
				}
			}
			crashes += tr.crashes
		})
	}
	t.Log(crashes, "crashes")
}
