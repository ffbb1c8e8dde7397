package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"sync"
	"sync/atomic"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// The versions of everything in the store. A newer one is refused.
const (
	formatBolt    = 1 // bolt has the whole log
	formatJournal = 2 // the newest entries may be in the journal alone
)

// The names that Raft gives to what it keeps.
const (
	currentTerm = "CurrentTerm"
	voteTerm    = "LastVoteTerm"
	voteFor     = "LastVoteCand"
)

// stable is what Raft keeps besides the log. It is one value on disk, so that it changes as a whole
// and cannot lose a part:
//
//	01                        format
//	00 00 00 00 00 00 00 07   current term
//	00 00 00 00 00 00 00 07   term of the last vote
//	5c 0f 91 e3               in format 2 only: id of the journal,
//	00 00 00 00 00 00 20 00   and position of its first record that counts
//	6e 31 2e 31 37            candidate it went to: "n1.17"
//	xx xx xx xx               CRC-32C of the key "stable" and all of the above
type stable struct {
	mu        sync.Mutex
	term      uint64
	voteTerm  uint64
	candidate []byte
	mark      mark
	// voting is the term of a vote whose candidate Raft is about to name.
	voting    uint64
	savedTerm atomic.Uint64
}

// mark says that the log goes on in a journal, and in which. Without one it is zero.
type mark struct {
	id    uint32
	first uint64
}

const (
	stableKey  = "stable"
	stableHead = 1 + 8 + 8
	markSize   = 4 + 8
)

func (v *stable) encode() []byte {
	b := binary.BigEndian.AppendUint64([]byte{formatBolt}, v.term)
	b = binary.BigEndian.AppendUint64(b, v.voteTerm)
	if v.mark != (mark{}) {
		b[0] = formatJournal
		b = binary.BigEndian.AppendUint32(b, v.mark.id)
		b = binary.BigEndian.AppendUint64(b, v.mark.first)
	}
	b = append(b, v.candidate...)
	return binary.BigEndian.AppendUint32(b, stableSum(b))
}

func stableSum(b []byte) uint32 {
	return crc32.Update(crc32.Checksum([]byte(stableKey), castagnoli), castagnoli, b)
}

func (v *stable) decode(b []byte) error {
	n := len(b) - sumSize
	if n < 1 || stableSum(b[:n]) != binary.BigEndian.Uint32(b[n:]) {
		return fmt.Errorf("%w: term and vote fail their checksum", ErrCorrupt)
	}
	if b[0] > formatJournal {
		return fault.New(fault.Precondition,
			"the Raft log has format %d, but this version supports formats up to %d; start a newer version", b[0], formatJournal)
	}
	head := stableHead
	if b[0] == formatJournal {
		head += markSize
	}
	if n < head {
		return fmt.Errorf("%w: term and vote are too short", ErrCorrupt)
	}
	v.term, v.voteTerm = binary.BigEndian.Uint64(b[1:]), binary.BigEndian.Uint64(b[9:])
	v.savedTerm.Store(v.term)
	if b[0] == formatJournal {
		v.mark = mark{binary.BigEndian.Uint32(b[stableHead:]), binary.BigEndian.Uint64(b[stableHead+4:])}
	}
	if n > head {
		v.candidate = append([]byte(nil), b[head:n]...)
	}
	return nil
}

// load reads term and vote, or writes the first ones into a new store.
func (s *Store) load() error {
	b, err := s.disk.Get([]byte(stableKey))
	if err == nil {
		return s.stable.decode(b)
	}
	if !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return err
	}
	if last, err := s.disk.LastIndex(); err != nil || last > 0 {
		return errors.Join(err, fmt.Errorf("%w: a log without term and vote", ErrCorrupt))
	}
	return s.putStable()
}

func (s *Store) putStable() error { return s.disk.Set([]byte(stableKey), s.stable.encode()) }

func (s *Store) save() error {
	err := s.write(s.putStable)
	if err == nil {
		s.stable.savedTerm.Store(s.stable.term)
		inject.Reached("term stored", s.stable.term)
	}
	return err
}

// Sync writes the term and the vote again, and so waits until the disk responds.
func (s *Store) Sync() error {
	s.stable.mu.Lock()
	defer s.stable.mu.Unlock()
	return s.save()
}

func (s *Store) setMark(m mark) error {
	s.stable.mu.Lock()
	defer s.stable.mu.Unlock()
	s.stable.mark = m
	return s.save()
}

// Term returns the newest term on disk. It does not wait for a write in progress.
func (s *Store) Term() uint64 { return s.stable.savedTerm.Load() }

// SetUint64 stores the current term. Of a vote Raft stores the term first and the candidate second;
// the term waits for the candidate, since a crash between them would leave a vote that was never
// cast (hashicorp/raft#661).
func (s *Store) SetUint64(key []byte, value uint64) error {
	s.stable.mu.Lock()
	defer s.stable.mu.Unlock()
	switch string(key) {
	case currentTerm:
		s.stable.term = value
		return s.save()
	case voteTerm:
		if s.stable.voting = value; inject.Off("vote-at-once") {
			s.stable.voteTerm = value
			return s.save()
		}
		return nil
	}
	return unknown(key)
}

// Set stores the candidate of a vote, and its term with it.
func (s *Store) Set(key, value []byte) error {
	if string(key) != voteFor {
		return unknown(key)
	}
	s.stable.mu.Lock()
	defer s.stable.mu.Unlock()
	s.stable.voteTerm, s.stable.candidate = s.stable.voting, append([]byte(nil), value...)
	inject.Reached("voting", s.stable.voteTerm, value)
	if err := s.save(); err != nil {
		return err
	}
	inject.Reached("vote stored")
	return nil
}

// GetUint64 returns the current term or the term of the last vote.
func (s *Store) GetUint64(key []byte) (uint64, error) {
	s.stable.mu.Lock()
	defer s.stable.mu.Unlock()
	switch string(key) {
	case currentTerm:
		return s.stable.term, s.failed()
	case voteTerm:
		return s.stable.voteTerm, s.failed()
	}
	return 0, unknown(key)
}

// Get returns the candidate of the last vote, nil before the first.
func (s *Store) Get(key []byte) ([]byte, error) {
	if string(key) != voteFor {
		return nil, unknown(key)
	}
	s.stable.mu.Lock()
	defer s.stable.mu.Unlock()
	return s.stable.candidate, s.failed()
}

func unknown(key []byte) error {
	return fault.New(fault.Unimplemented, "the store does not support the key %q", key)
}
