package fsm

import (
	"bufio"
	"io"
)

// ScanSnapshot verifies the checksums and the digest of a snapshot in constant memory, but not its
// signature. Visit gets each record in the order of the names and must copy what it keeps. The
// records are only known to be intact when ScanSnapshot succeeds. It returns the state's index.
func ScanSnapshot(snapshot io.Reader, visit func(Name, Record) error) (index uint64, err error) {
	r := bufio.NewReader(snapshot)
	h, err := readHeader(r, nil)
	if err != nil {
		return 0, err
	}
	var total sum
	hasher := newHasher()
	return h.index, h.scan(r, &total, func(name Name, record Record) error {
		hasher.add(&total, name, &record)
		return visit(name, record)
	})
}

// scan reads the records that follow a header. Visit adds each one to total.
func (h *header) scan(from io.Reader, total *sum, visit func(Name, Record) error) error {
	sections, s := sections{from: from}, scanner{index: h.index, visit: visit}
	for s.count < h.records {
		section, err := sections.next()
		if err == nil {
			err = s.section(section)
		}
		if err != nil {
			return err
		}
	}
	if n, err := io.CopyN(io.Discard, from, 1); n != 0 || err != io.EOF {
		return damaged("unexpected data after its last record")
	}
	if s.count != h.records || total.digest() != h.digest {
		return damaged("its records do not match its header")
	}
	return nil
}

// scanner decodes the records of a state at an index.
type scanner struct {
	index, count uint64
	last         Name
	visit        func(Name, Record) error
}

func (s *scanner) section(b []byte) error {
	for r := (&reader{rest: b}); len(r.rest) > 0; s.count++ {
		s.last = r.name(s.last)
		record := Record{Revision: r.number(8), Value: r.value()}
		if r.bad || record.Value == nil || record.Revision == 0 || record.Revision > s.index {
			return damaged("a record is malformed")
		}
		if err := s.visit(s.last, record); err != nil {
			return err
		}
	}
	return nil
}
