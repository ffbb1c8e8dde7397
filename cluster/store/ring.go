package store

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/hashicorp/raft"
)

const (
	// ringSectors is the size of the journal, 4 MiB. It is part of the format.
	ringSectors = 8192

	sectorSize  = 512
	sectorHead  = 8 + 2 + 2
	sectorBytes = sectorSize - sectorHead - sumSize // of a record

	recordHead = 8 + 8 + 8 + 4
	entryHead  = 8 + 8 + 1 + 8 + 4 + 4 + 4
)

// file is what the ring needs of its file.
type file interface {
	io.ReaderAt
	io.WriterAt
	Sync() error
	Close() error
}

// ring is the file of the journal: a fixed number of sectors that are written round and round. A
// disk writes a sector whole or not at all, and each has its own checksum. So a write that a loss
// of power has torn leaves sound sectors of the round before, and damage is never taken for that.
//
//	00 00 00 00 00 00 20 07   position; modulo the size, the place in the file. 0: blank
//	00 01                     number of this sector in its record, from 0
//	00 02                     sectors of the record
//	...                       496 bytes of the record
//	xx xx xx xx               CRC-32C of the above, continued from the id of the journal
type ring struct {
	file    file
	sectors uint64
	id      uint32 // 0 until this process has formatted the file
	end     uint64 // position of the next record

	encoded, framed []byte // reused
}

// record is a batch of entries in the journal. Zeros fill its last sector.
//
//	00 00 00 00 00 00 00 29   index of the newest entry of the log before this record
//	00 00 00 00 00 00 20 00   first position of the mark, and
//	00 00 00 00 00 00 00 07   term that bolt had when the record was written
//	00 00 00 01               number of entries; then for each:
//	index (8), term (8), type (1), seconds (8), nanoseconds (4), length of the extensions (4),
//	length of the data (4), extensions, data
type record struct {
	after, first, term uint64
	logs               []*raft.Log
}

// last returns the index of the newest entry of the log after the record.
func (r record) last() uint64 {
	if len(r.logs) == 0 {
		return r.after
	}
	return r.logs[len(r.logs)-1].Index
}

func (r record) sectors() uint64 {
	size := uint64(recordHead)
	for _, l := range r.logs {
		size += uint64(entryHead + len(l.Extensions) + len(l.Data))
	}
	return (size + sectorBytes - 1) / sectorBytes
}

// ascends reports whether each entry has a higher index than all before it.
func (r record) ascends() bool {
	last := r.after
	for _, l := range r.logs {
		if l.Index <= last {
			return false
		}
		last = l.Index
	}
	return true
}

func (r record) encode(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, r.after)
	b = binary.BigEndian.AppendUint64(b, r.first)
	b = binary.BigEndian.AppendUint64(b, r.term)
	b = binary.BigEndian.AppendUint32(b, uint32(len(r.logs)))
	for _, l := range r.logs {
		b = binary.BigEndian.AppendUint64(b, l.Index)
		b = binary.BigEndian.AppendUint64(b, l.Term)
		b = append(b, byte(l.Type))
		b = binary.BigEndian.AppendUint64(b, uint64(l.AppendedAt.Unix()))
		b = binary.BigEndian.AppendUint32(b, uint32(l.AppendedAt.Nanosecond()))
		b = binary.BigEndian.AppendUint32(b, uint32(len(l.Extensions)))
		b = binary.BigEndian.AppendUint32(b, uint32(len(l.Data)))
		b = append(append(b, l.Extensions...), l.Data...)
	}
	return b
}

// decodeRecord is the inverse of encode. The entries point into b.
func decodeRecord(b []byte) (r record, ok bool) {
	if len(b) < recordHead {
		return r, false
	}
	r.after, r.first, r.term = binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint64(b[16:])
	count, b := binary.BigEndian.Uint32(b[24:]), b[recordHead:]
	for range count {
		if len(b) < entryHead {
			return r, false
		}
		l := &raft.Log{
			Index: binary.BigEndian.Uint64(b), Term: binary.BigEndian.Uint64(b[8:]), Type: raft.LogType(b[16]),
			AppendedAt: time.Unix(int64(binary.BigEndian.Uint64(b[17:])), int64(binary.BigEndian.Uint32(b[25:]))).UTC(),
		}
		extensions, data := uint64(binary.BigEndian.Uint32(b[29:])), uint64(binary.BigEndian.Uint32(b[33:]))
		if b = b[entryHead:]; extensions+data > uint64(len(b)) {
			return r, false
		}
		if extensions > 0 {
			l.Extensions = b[:extensions]
		}
		if data > 0 {
			l.Data = b[extensions : extensions+data]
		}
		r.logs, b = append(r.logs, l), b[extensions+data:]
	}
	return r, r.ascends()
}

// appendSector adds a sector with a part of a record to b.
func appendSector(b []byte, id uint32, position, number, count uint64, part []byte) []byte {
	start := len(b)
	b = binary.BigEndian.AppendUint64(b, position)
	b = binary.BigEndian.AppendUint16(b, uint16(number))
	b = binary.BigEndian.AppendUint16(b, uint16(count))
	b = append(append(b, part...), make([]byte, sectorBytes-len(part))...)
	return binary.BigEndian.AppendUint32(b, crc32.Update(id, castagnoli, b[start:]))
}

// format overwrites the whole file with blank sectors under a new id. Later writes change neither
// its size nor its blocks, so their syncs write no metadata.
func (r *ring) format() error {
	// One page a write: larger ones make Linux cache the file in large folios, and each later sync
	// takes a third more CPU.
	const perPage = 4096 / sectorSize
	id := rand.Uint32() | 1
	page := slices.Repeat(appendSector(nil, id, 0, 0, 0, nil), perPage)
	for at := uint64(0); at < r.sectors; at += perPage {
		if _, err := r.file.WriteAt(page, int64(at*sectorSize)); err != nil {
			return err
		}
	}
	if err := r.sync(); err != nil {
		return err
	}
	*r = ring{file: r.file, sectors: r.sectors, id: id, end: r.sectors}
	return nil
}

// used reports whether a record was written since format.
func (r *ring) used() bool { return r.end > r.sectors }

// append writes a record and syncs it. After an error of the write it may be called again.
func (r *ring) append(rec record) error {
	r.encoded, r.framed = rec.encode(r.encoded[:0]), r.framed[:0]
	number, count := uint64(0), rec.sectors()
	for part := range slices.Chunk(r.encoded, sectorBytes) {
		r.framed = appendSector(r.framed, r.id, r.end+number, number, count, part)
		number++
	}
	place := r.end % r.sectors
	fits := min(count, r.sectors-place) * sectorSize
	_, err := r.file.WriteAt(r.framed[:fits], int64(place*sectorSize))
	if rest := r.framed[fits:]; err == nil && len(rest) > 0 {
		inject.Reached("journal wrap")
		_, err = r.file.WriteAt(rest, 0)
	}
	if err == nil {
		err = r.sync()
	}
	if err == nil {
		r.end += count
	}
	return err
}

func (r *ring) sync() error {
	if inject.Off("fsync") || inject.Off("journal-sync") {
		return nil
	}
	return r.file.Sync()
}

// read returns the entries that come after the newest one in bolt, whose index is stored. Mark
// and term are bolt's, too.
func (r *ring) read(m mark, term, stored uint64) ([]*raft.Log, error) {
	b := make([]byte, r.sectors*sectorSize)
	switch n, err := r.file.ReadAt(b, 0); {
	case n == len(b):
		return decodeRing(b, m, term, stored)
	case err != io.EOF:
		return nil, fmt.Errorf("read the journal: %w", err)
	case n == 0:
		return nil, fmt.Errorf("%w: the journal is missing or empty", ErrCorrupt)
	default:
		return nil, fmt.Errorf("%w: the journal is truncated to %d of %d bytes", ErrCorrupt, n, len(b))
	}
}

// image is the content of a ring.
type image []byte

func (im image) sectors() uint64 { return uint64(len(im) / sectorSize) }

// at returns the sector in the place of a position.
func (im image) at(position uint64) []byte {
	return im[position%im.sectors()*sectorSize:][:sectorSize]
}

func header(sector []byte) (position, number, count uint64) {
	return binary.BigEndian.Uint64(sector), uint64(binary.BigEndian.Uint16(sector[8:])), uint64(binary.BigEndian.Uint16(sector[10:]))
}

// newest checks all sectors and returns the highest position.
func (im image) newest(id uint32) (newest uint64, err error) {
	for place := range im.sectors() {
		sector := im.at(place)
		position, _, _ := header(sector)
		body, sum := sector[:sectorSize-sumSize], binary.BigEndian.Uint32(sector[sectorSize-sumSize:])
		sound := crc32.Update(id, castagnoli, body) == sum && (position == 0 || position%im.sectors() == place)
		if !sound && !inject.Off("journal-checksum") {
			return 0, fmt.Errorf("%w: sector %d of the journal is damaged, or the file belongs to another run or node", ErrCorrupt, place)
		}
		newest = max(newest, position)
	}
	return newest, nil
}

// before returns the bytes and the position of the record that ends before a position, or nil if
// any of its sectors is not there.
func (im image) before(end uint64) (b []byte, start uint64) {
	_, _, count := header(im.at(end - 1))
	if count > end {
		return nil, 0
	}
	start = end - count
	for i := range count {
		sector := im.at(start + i)
		if position, number, of := header(sector); position != start+i || number != i || of != count {
			return nil, 0
		}
		b = append(b, sector[sectorHead:][:sectorBytes]...)
	}
	return b, start
}

// decodeRing walks from the newest record back to the one that continues bolt. Only the newest may
// be incomplete, since each was synced before the next began.
func decodeRing(im image, m mark, term, stored uint64) ([]*raft.Log, error) {
	newest, err := im.newest(m.id)
	if err != nil {
		return nil, err
	}
	end := newest + 1
	if b, _ := im.before(end); b == nil {
		inject.Reached("torn journal record")
		_, number, _ := header(im.at(newest))
		end = newest - min(number, newest)
	}
	var records [][]*raft.Log // the newest first
	for next := uint64(0); ; {
		b, start := im.before(end)
		r, ok := decodeRecord(b)
		switch first := len(records) == 0; {
		case first && (end <= m.first || ok && r.last() < stored):
			return nil, fmt.Errorf("%w: the journal is older than the rest of the log", ErrCorrupt)
		case ok && (r.first > m.first || r.term > term):
			return nil, fmt.Errorf("%w: the journal is newer than the rest of the log", ErrCorrupt)
		case first && ok && r.last() == stored:
			return nil, nil
		case !ok || start < m.first || r.after < stored || !first && r.last() != next:
			return nil, fmt.Errorf("%w: the journal lacks entries after %d", ErrCorrupt, stored)
		}
		if records = append(records, r.logs); r.after == stored {
			slices.Reverse(records)
			return slices.Concat(records...), nil
		}
		end, next = start, r.after
	}
}
