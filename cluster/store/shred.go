package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"

	"github.com/conclave-secrets/conclave/internal/inject"
)

// shreddedKey has the index that Shred has reached, and the CRC-32C of the key and the index.
const shreddedKey = "forgotten"

// Shred deletes all entries before an index and overwrites what they have left in both files: the
// journal keeps them until it comes round, and bolt frees their pages and writes to those only when
// it needs them. It changes nothing that is read again, so a crash at any moment costs no more than
// to begin anew.
func (s *Store) Shred(index uint64) error {
	first, err := s.FirstIndex()
	if err != nil || first >= index && s.shredded() >= index {
		return err
	}
	if err := s.DeleteRange(0, index-1); err != nil {
		return err
	}
	if err := s.overwriteJournal(); err != nil {
		return err
	}
	if err := s.overwriteFree(); err != nil {
		return err
	}
	return s.write(func() error { return s.disk.Set([]byte(shreddedKey), encodeShredded(index)) })
}

func (s *Store) overwriteJournal() error {
	if inject.Off("journal-shred") {
		return nil
	}
	s.journal.appending.lock()
	defer s.journal.appending.unlock()
	return s.emptyJournal()
}

func encodeShredded(index uint64) []byte {
	b := binary.BigEndian.AppendUint64(nil, index)
	return binary.BigEndian.AppendUint32(b, crc32.Update(crc32.Checksum([]byte(shreddedKey), castagnoli), castagnoli, b))
}

// shredded is 0 when nobody knows: then it is done again.
func (s *Store) shredded() (index uint64) {
	_ = s.read(func() error {
		if b, err := s.disk.Get([]byte(shreddedKey)); err == nil && len(b) == 8+sumSize {
			if at := binary.BigEndian.Uint64(b); slices.Equal(b, encodeShredded(at)) {
				index = at
			}
		}
		return nil
	})
	return index
}

// overwriteStep is how much is looked at between two writes of Raft. It is a multiple of every size
// of pages.
const overwriteStep = 1 << 20

// overwriteFree fills all pages with zeros that are free or behind the last one.
func (s *Store) overwriteFree() error {
	f, err := os.OpenFile(s.path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	b, zeros := make([]byte, overwriteStep), make([]byte, overwriteStep)
	for at := int64(0); ; at += overwriteStep {
		// Whatever bolt writes from now on is newer than what is to go, so a page that is empty now
		// need not be looked at again.
		n, err := f.ReadAt(b, at)
		if err != nil && err != io.EOF {
			return err
		}
		if n == 0 {
			return nil
		}
		if slices.Equal(b[:n], zeros[:n]) {
			continue
		}
		var unreadable error
		err = s.write(func() error {
			s.reading.Lock() // a reader may still use pages that were freed since it began
			defer s.reading.Unlock()
			var p pages
			if p, unreadable = s.readPages(f); unreadable != nil {
				return nil
			}
			for from := 0; from < n; from += p.size {
				page := b[from:min(from+p.size, n)]
				if !p.isFree(uint64(at+int64(from))/uint64(p.size)) || slices.Equal(page, zeros[:len(page)]) {
					continue
				}
				if _, err := f.WriteAt(zeros[:len(page)], at+int64(from)); err != nil {
					return err
				}
			}
			return nil
		})
		if err := errors.Join(err, unreadable); err != nil {
			return err
		}
		if err := f.Sync(); err != nil {
			return s.fail(fmt.Errorf("write the Raft log: %w", err))
		}
	}
}

// pages are those of a bolt file after its newest commit.
type pages struct {
	size int
	free []uint64 // ascending
	end  uint64   // the first behind those in use and the free ones
}

func (p *pages) isFree(page uint64) bool {
	_, free := slices.BinarySearch(p.free, page)
	return free || page >= p.end
}

// readPages reads the list of free pages that bolt writes with each commit. Nobody may write
// meanwhile. The list is laid out in the byte order of the machine: its own page (8 bytes), 0010,
// the number of free pages (2), the number of pages that the list takes besides (4), and the free
// pages, 8 bytes each. For 65,535 of them or more the number is ffff, and the true one comes before
// the first page.
func (s *Store) readPages(f io.ReaderAt) (p pages, err error) {
	newest, err := readMeta(f, 0)
	if err != nil {
		return p, err
	}
	other, err := readMeta(f, int64(newest.pageSize))
	if err != nil {
		return p, err
	}
	if other.commit > newest.commit {
		newest = other
	}
	const head = 16
	at := int64(newest.free) * int64(newest.pageSize)
	var b [head + 8]byte
	if _, err := f.ReadAt(b[:], at); err != nil {
		return p, err
	}
	count := uint64(binary.NativeEndian.Uint16(b[10:]))
	at += head
	if count == 0xffff {
		count = binary.NativeEndian.Uint64(b[head:])
		at += 8
	}
	// Bolt's own count protects the log, should the layout ever be another one.
	stats := s.disk.Stats()
	if binary.NativeEndian.Uint64(b[:]) != newest.free || binary.NativeEndian.Uint16(b[8:]) != 0x10 || count != uint64(stats.FreePageN+stats.PendingPageN) {
		return p, errors.New("the free list of the Raft log is inconsistent")
	}
	list := make([]byte, 8*count)
	if _, err := f.ReadAt(list, at); err != nil {
		return p, err
	}
	p = pages{size: int(newest.pageSize), end: newest.end}
	for ; len(list) > 0; list = list[8:] {
		p.free = append(p.free, binary.NativeEndian.Uint64(list))
	}
	return p, nil
}
