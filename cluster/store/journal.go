package store

import (
	"cmp"
	"slices"
	"sync"

	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/hashicorp/raft"
)

// pieceSectors is how much of the journal moves into bolt in one transaction. A vote waits for one
// piece, and so do syncs of the journal on the same disk; smaller pieces cost more CPU.
const pieceSectors = 256 << 10 / sectorSize

// journal takes new entries with one synced write, where a commit of bolt needs two syncs and six
// pages. They move into bolt in the background. DESIGN.md has the rules.
type journal struct {
	// appending guards ring and first. It is taken before all other locks of the store.
	appending lock
	ring      ring
	first     uint64 // of the mark in bolt, 0 without one

	pending pending
	piece   uint64 // sectors
	mover   sync.WaitGroup
}

// pending holds the records that are not in bolt yet. The ring bounds them.
type pending struct {
	mu      sync.RWMutex
	records []record
	sectors uint64
	moving  bool // a goroutine moves them
}

// add reports whether the caller has to start a goroutine that moves pieces.
func (p *pending) add(r record, piece uint64) (start bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.records = append(p.records, r)
	p.sectors += r.sectors()
	start = !p.moving && p.sectors >= piece
	p.moving = p.moving || start
	return start
}

// due reports whether that goroutine has to go on.
func (p *pending) due(piece uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.moving = p.sectors >= piece
	return p.moving
}

func (p *pending) size() uint64 {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.sectors
}

// oldest returns the entries of as many records as make a piece, and the number of these records.
func (p *pending) oldest(piece uint64) (logs []*raft.Log, n int) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	for size := uint64(0); n < len(p.records) && size < piece; n++ {
		logs = append(logs, p.records[n].logs...)
		size += p.records[n].sectors()
	}
	return logs, n
}

func (p *pending) drop(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.records[:n] {
		p.sectors -= r.sectors()
	}
	p.records = slices.Delete(p.records, 0, n)
}

// bounds returns the lowest and the highest index, 0 without any.
func (p *pending) bounds() (first, last uint64) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	if len(p.records) == 0 {
		return 0, 0
	}
	return p.records[0].logs[0].Index, p.records[len(p.records)-1].last()
}

func (p *pending) get(index uint64, l *raft.Log) bool {
	p.mu.RLock()
	defer p.mu.RUnlock()
	i, _ := slices.BinarySearchFunc(p.records, index, func(r record, index uint64) int { return cmp.Compare(r.last(), index) })
	if i == len(p.records) {
		return false
	}
	logs := p.records[i].logs
	i, found := slices.BinarySearchFunc(logs, index, func(l *raft.Log, index uint64) int { return cmp.Compare(l.Index, index) })
	if found {
		*l = *logs[i]
	}
	return found
}

// append stores entries, of which there is at least one.
func (s *Store) append(logs []*raft.Log) error {
	j := &s.journal
	j.appending.lock()
	defer j.appending.unlock()
	last, err := s.LastIndex()
	if err != nil {
		return err
	}
	r := record{after: last, term: s.Term(), logs: logs}
	size := r.sectors()
	// A record of at most half the ring never overwrites the one before it, which a start needs if
	// this one is torn.
	if size > j.ring.sectors/2 || !r.ascends() {
		return s.bypass(func() error { return s.disk.StoreLogs(logs) })
	}
	if err := s.activate(last); err != nil {
		return err
	}
	r.first = j.first
	for j.pending.size()+size > j.ring.sectors && !inject.Off("journal-full") {
		if err := s.move(); err != nil {
			return err
		}
	}
	if err := s.watch(func() error { return j.ring.append(r) }); err != nil {
		return err
	}
	if j.pending.add(r, j.piece) {
		j.mover.Go(func() {
			for j.pending.due(j.piece) && s.move() == nil { // an error has ended the store
			}
		})
	}
	return nil
}

// move puts the oldest piece of the journal into bolt.
func (s *Store) move() error {
	return s.write(func() error {
		logs, n := s.journal.pending.oldest(s.journal.piece)
		if n == 0 {
			return nil
		}
		if err := s.disk.StoreLogs(logs); err != nil {
			return err
		}
		s.journal.pending.drop(n)
		return nil
	})
}

// activate makes the journal a part of the log, which ends at last. It begins with a record without
// entries, so that a file from before is found out. The caller holds appending.
func (s *Store) activate(last uint64) error {
	j := &s.journal
	if j.first != 0 {
		return nil
	}
	if j.ring.id == 0 {
		if err := s.watch(j.ring.format); err != nil {
			return err
		}
	}
	m := mark{j.ring.id, j.ring.end}
	if err := s.watch(func() error { return j.ring.append(record{after: last, first: m.first}) }); err != nil {
		return err
	}
	j.first = m.first
	return s.setMark(m)
}

// deactivate moves all entries into bolt and removes the mark: nothing in the journal is ever read
// again. The caller holds appending.
func (s *Store) deactivate() error {
	j := &s.journal
	if j.first == 0 {
		return s.failed()
	}
	for j.pending.size() > 0 {
		if err := s.move(); err != nil {
			return err
		}
	}
	j.first = 0
	return s.setMark(mark{})
}

// bypass changes the end of the log in bolt itself. The caller holds appending.
func (s *Store) bypass(change func() error) error {
	if err := s.deactivate(); err != nil {
		return err
	}
	return s.write(change)
}

// emptyJournal moves all entries into bolt and overwrites the file. The caller holds appending.
func (s *Store) emptyJournal() error {
	if err := s.deactivate(); err != nil {
		return err
	}
	return s.watch(s.journal.ring.format)
}

// replay puts into bolt what a crash has left in the journal alone, and empties the journal.
func (s *Store) replay() error {
	if s.stable.mark == (mark{}) {
		return nil
	}
	defer inject.During("replay")()
	logs, err := s.readJournal()
	if err != nil {
		return err
	}
	if len(logs) > 0 && !inject.Off("journal-replay") {
		// A killed process may not have synced the newest record, and bolt must not get ahead.
		if err := s.attempt(s.journal.ring.sync); err != nil {
			return err
		}
		if err := s.attempt(func() error { return s.disk.StoreLogs(logs) }); err != nil {
			return err
		}
	}
	s.stable.mark = mark{}
	if err := s.attempt(s.putStable); err != nil {
		return err
	}
	return s.attempt(s.journal.ring.format)
}

// readJournal returns the entries that only the journal has.
func (s *Store) readJournal() (logs []*raft.Log, err error) {
	err = s.attempt(func() error {
		stored, err := s.disk.LastIndex()
		if err == nil {
			logs, err = s.journal.ring.read(s.stable.mark, s.stable.term, stored)
		}
		return err
	})
	return logs, err
}
