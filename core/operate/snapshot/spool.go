package snapshot

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"slices"
	"sort"
	"strings"

	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Scratch is where a node keeps the snapshots that it is reading.
type Scratch struct {
	// Dir is a directory; empty means the system's temporary one.
	Dir string
	// Free returns how many bytes its disk has left. Nil means enough.
	Free func() int64
}

const (
	// A spool remembers one name for each block, and reads one block to find a record.
	blockSize = 16 << 10
	// A spool leaves so much of the disk to the node, and checks that after each freeEvery bytes.
	leftFree  = 64 << 20
	freeEvery = 1 << 20
)

// spool holds the encrypted records of a snapshot in an unlinked file, in the order of their names:
//
//	length of the name, 1 byte | length of the value, 4 bytes | name | value
//
// The records that name the namespaces and mounts lie anywhere among the others, and nothing is
// authentic before the last byte. So a snapshot cannot be used while it arrives.
type spool struct {
	scratch       Scratch
	file          *os.File
	out           *bufio.Writer
	size, checked int64
	blocks        []block
	lookup        cursor
}

type block struct {
	first  fsm.Name
	offset int64
}

func newSpool(scratch Scratch) (*spool, error) {
	f, err := os.CreateTemp(scratch.Dir, "snapshot-*")
	if err != nil {
		return nil, spoolError(err)
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, spoolError(errors.Join(err, f.Close()))
	}
	return &spool{scratch: scratch, file: f, out: bufio.NewWriterSize(f, 64<<10)}, nil
}

func spoolError(err error) error {
	return fault.Wrap(err, fault.Exhausted, "the node cannot buffer the snapshot: free space in its data directory, and try again")
}

func (s *spool) close() { _ = s.file.Close() }

// add appends a record. The spool can be read after finish.
func (s *spool) add(name fsm.Name, value []byte) error {
	if s.size >= s.checked {
		if s.checked = s.size + freeEvery; s.scratch.Free != nil && s.scratch.Free() < leftFree {
			return spoolError(nil)
		}
	}
	if n := len(s.blocks); n == 0 || s.size-s.blocks[n-1].offset >= blockSize {
		s.blocks = append(s.blocks, block{fsm.Name(strings.Clone(string(name))), s.size})
	}
	head := append(binary.BigEndian.AppendUint32(append(s.out.AvailableBuffer(), byte(len(name))), uint32(len(value))), name...)
	s.size += int64(len(head) + len(value))
	_, _ = s.out.Write(head) // the next write repeats an error
	if _, err := s.out.Write(value); err != nil {
		return spoolError(err)
	}
	return nil
}

func (s *spool) finish() error {
	if err := s.out.Flush(); err != nil {
		return spoolError(err)
	}
	return nil
}

func (s *spool) get(name fsm.Name) ([]byte, error) {
	i := sort.Search(len(s.blocks), func(i int) bool { return s.blocks[i].first > name })
	if i == 0 {
		return nil, nil
	}
	for s.lookup.start(s, s.blocks[i-1].offset); ; {
		found, value, err := s.lookup.next()
		switch {
		case err != nil || found == nil || string(found) > string(name):
			return nil, err
		case string(found) == string(name):
			return value, nil
		}
	}
}

func (s *spool) each(visit func(fsm.Name, []byte) error) error {
	var c cursor
	for c.start(s, 0); ; {
		name, value, err := c.next()
		if err != nil || name == nil {
			return err
		}
		if err := visit(fsm.Name(name), value); err != nil {
			return err
		}
	}
}

// cursor reads one record after the other into the same memory.
type cursor struct {
	in     *bufio.Reader
	head   [5]byte
	record []byte
}

func (c *cursor) start(s *spool, offset int64) {
	if c.in == nil {
		c.in = bufio.NewReaderSize(nil, blockSize)
	}
	c.in.Reset(io.NewSectionReader(s.file, offset, s.size-offset))
}

// next returns no name after the last record.
func (c *cursor) next() (name, value []byte, err error) {
	if _, err := io.ReadFull(c.in, c.head[:]); err != nil {
		if err == io.EOF {
			err = nil
		}
		return nil, nil, err
	}
	n := int(c.head[0])
	size := n + int(binary.BigEndian.Uint32(c.head[1:]))
	c.record = slices.Grow(c.record[:0], size)[:size]
	_, err = io.ReadFull(c.in, c.record)
	return c.record[:n], c.record[n:], err
}
