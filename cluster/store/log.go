package store

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/hashicorp/raft"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

const sumSize = 4

// checksum covers all of an entry. Its index is its key, so an entry that the disk put in another's
// place is found out.
func checksum(l *raft.Log) uint32 {
	var head [37]byte
	binary.BigEndian.PutUint64(head[0:], l.Index)
	binary.BigEndian.PutUint64(head[8:], l.Term)
	head[16] = byte(l.Type)
	binary.BigEndian.PutUint64(head[17:], uint64(l.AppendedAt.Unix()))
	binary.BigEndian.PutUint32(head[25:], uint32(l.AppendedAt.Nanosecond()))
	binary.BigEndian.PutUint64(head[29:], uint64(len(l.Extensions)))
	sum := crc32.Update(0, castagnoli, head[:])
	sum = crc32.Update(sum, castagnoli, l.Extensions)
	return crc32.Update(sum, castagnoli, l.Data)
}

// guard returns the entry as it is stored: with its checksum at the end of its extensions.
func guard(l *raft.Log) *raft.Log {
	stored := *l
	stored.Extensions = binary.BigEndian.AppendUint32(l.Extensions[:len(l.Extensions):len(l.Extensions)], checksum(l))
	return &stored
}

// unguard is the inverse of guard, for the entry stored at index.
func unguard(l *raft.Log, index uint64) error {
	n := len(l.Extensions) - sumSize
	if n < 0 {
		return fmt.Errorf("%w: entry %d has no checksum", ErrCorrupt, index)
	}
	sum := binary.BigEndian.Uint32(l.Extensions[n:])
	if l.Extensions = l.Extensions[:n:n]; n == 0 {
		l.Extensions = nil
	}
	if (l.Index != index || checksum(l) != sum) && !inject.Off("log-checksum") {
		return fmt.Errorf("%w: entry %d fails its checksum", ErrCorrupt, index)
	}
	return nil
}

// FirstIndex returns the index of the oldest entry, 0 without any.
func (s *Store) FirstIndex() (index uint64, err error) {
	pending, _ := s.journal.pending.bounds() // before bolt, into which it may move meanwhile
	err = s.read(func() (err error) {
		index, err = s.disk.FirstIndex()
		return err
	})
	return cmp.Or(index, pending), err
}

// LastIndex returns the index of the newest entry, 0 without any.
func (s *Store) LastIndex() (index uint64, err error) {
	if _, index = s.journal.pending.bounds(); index != 0 {
		return index, s.failed()
	}
	err = s.read(func() (err error) {
		index, err = s.disk.LastIndex()
		return err
	})
	return index, err
}

// GetLog reads an entry, or returns raft.ErrLogNotFound.
func (s *Store) GetLog(index uint64, l *raft.Log) error {
	if s.recent.get(index, l) {
		return s.failed()
	}
	return s.read(func() error {
		if s.journal.pending.get(index, l) {
			return unguard(l, index)
		}
		switch err := s.disk.GetLog(index, l); {
		case errors.Is(err, raft.ErrLogNotFound):
			return err
		case err != nil:
			return fmt.Errorf("%w: entry %d cannot be decoded: %w", ErrCorrupt, index, err)
		}
		return unguard(l, index)
	})
}

// StoreLog stores an entry.
func (s *Store) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs stores entries: all of them or none.
func (s *Store) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return s.failed()
	}
	stored := make([]*raft.Log, len(logs))
	for i, l := range logs {
		stored[i] = guard(l)
	}
	if inject.Off("cache-after-store") {
		s.recent.add(logs)
	}
	began := time.Now()
	if err := s.append(stored); err != nil {
		return err
	}
	if s.onSync != nil {
		s.onSync(time.Since(began))
	}
	s.recent.add(logs) // not before: an entry that was never stored must not be found
	inject.Reached("entries stored", logs)
	return nil
}

// deleteStep is how many entries go in one transaction. More would keep a vote waiting, and new
// entries once the journal is full: 90,000 took 235 ms.
const deleteStep = 1000

// DeleteRange deletes the entries from lo to hi, both included, in steps. A crash between two steps
// leaves no hole in the log, on which Raft would not start: the newest entries go from the end,
// others from the beginning.
func (s *Store) DeleteRange(lo, hi uint64) error {
	inject.Reached("deleting entries", lo, hi)
	s.recent.clear()
	for {
		first, err := s.FirstIndex()
		if err != nil {
			return err
		}
		last, err := s.LastIndex()
		if err != nil {
			return err
		}
		lo, hi = max(lo, first), min(hi, last)
		if first == 0 || lo > hi {
			return nil
		}
		from, to := step(lo, hi, hi == last)
		if err := s.delete(from, to); err != nil {
			return err
		}
		if to == hi {
			hi = from - 1
		} else {
			lo = to + 1
		}
	}
}

// delete deletes entries in one transaction. As long as the newest entry in bolt stays, a start
// reads none of them from the journal, and new entries need not wait.
func (s *Store) delete(from, to uint64) error {
	var done bool
	err := s.write(func() error {
		stored, err := s.disk.LastIndex()
		if done = err == nil && to < stored; done {
			return s.disk.DeleteRange(from, to)
		}
		return err
	})
	if err != nil || done {
		return err
	}
	s.journal.appending.lock()
	defer s.journal.appending.unlock()
	return s.bypass(func() error { return s.disk.DeleteRange(from, to) })
}

// step returns what to delete next of the range.
func step(lo, hi uint64, fromEnd bool) (from, to uint64) {
	switch {
	case inject.Off("delete-steps") || hi-lo < deleteStep:
		return lo, hi
	case fromEnd && !inject.Off("delete-order"):
		return hi - deleteStep + 1, hi
	}
	return lo, lo + deleteStep - 1
}
