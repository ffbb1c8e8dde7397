package audit

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"iter"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

// blockBytes is the size at which a block ends with its current line.
const blockBytes = 128 << 10

// block describes a run of lines in a segment.
type block struct {
	extent
	terms filter
}

// extent is the part of a block that has a fixed size.
type extent struct {
	Offset, Size int64
	// First is the number of the first line, and Next the number after the last.
	First, Next uint64
	period
	// Unpaired says that a request has no response in the block.
	Unpaired bool
}

// period is the range of the times of some records, in Unix microseconds.
type period struct{ Oldest, Newest int64 }

var noPeriod = period{math.MaxInt64, math.MinInt64}

// overlaps reports whether a record can be at or after since, and before until.
func (p period) overlaps(since, until int64) bool { return p.Newest >= since && p.Oldest < until }

// index describes a segment. It is derived from the segment alone, and never changes.
type index struct {
	// header is the sum of the segment's first line, which tells it from that of another log.
	header link
	blocks []block
}

func (x *index) size() int64 {
	if len(x.blocks) == 0 {
		return 0
	}
	last := &x.blocks[len(x.blocks)-1]
	return last.Offset + last.Size
}

func (x *index) period() period {
	p := noPeriod
	for i := range x.blocks {
		p = period{min(p.Oldest, x.blocks[i].Oldest), max(p.Newest, x.blocks[i].Newest)}
	}
	return p
}

// blocksOf yields all bytes of a reader in blocks. Each is valid until the next.
func blocksOf(r io.Reader) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		in, lines := bufio.NewReaderSize(r, blockBytes), []byte(nil)
		for {
			line, err := in.ReadSlice('\n')
			switch lines = append(lines, line...); {
			case err == io.EOF:
				if len(lines) > 0 {
					yield(lines, nil)
				}
				return
			case err != nil && err != bufio.ErrBufferFull:
				yield(nil, err)
				return
			case err == nil && len(lines) >= blockBytes, len(lines) > blockBytes+maxLine:
				if !yield(lines, nil) {
					return
				}
				lines = lines[:0]
			}
		}
	}
}

// extended returns the index of a segment that may have grown since x was made.
func (x *index) extended(c *content, first uint64) (*index, error) {
	if x.size() == c.size {
		return x, nil
	}
	grown, at := &index{header: x.header}, extent{First: first}
	if last := len(x.blocks) - 1; last >= 0 { // the last block may be incomplete
		grown.blocks, at = slices.Clone(x.blocks[:last]), x.blocks[last].extent
	}
	for lines, err := range blocksOf(io.NewSectionReader(c, at.Offset, c.size-at.Offset)) {
		if err != nil {
			return nil, err
		}
		b := describe(lines, at.Offset, at.First)
		grown.blocks, at.Offset, at.First = append(grown.blocks, b), b.Offset+b.Size, b.Next
	}
	return grown, nil
}

func describe(lines []byte, offset int64, first uint64) block {
	b := block{extent: extent{Offset: offset, Size: int64(len(lines)), First: first, period: noPeriod}}
	b.Next = first + uint64(bytes.Count(lines, []byte("\n")))
	terms, waiting := make(map[term]struct{}, 512), map[term]struct{}{}
	var o outline
	for line := range bytes.Lines(lines) {
		if o.skim(line); o.kind == 0 {
			continue
		}
		if at, ok := micros(o.time); ok {
			b.period = period{min(b.Oldest, at), max(b.Newest, at)}
		}
		for _, t := range o.terms {
			terms[t] = struct{}{}
		}
		switch o.kind {
		case Request, RelayUnknown:
			waiting[termOf(byID, o.id)] = struct{}{}
		case Response:
			delete(waiting, termOf(byID, o.id))
		}
	}
	b.terms, b.Unpaired = newFilter(terms), len(waiting) > 0
	return b
}

// An index file is indexMagic, the header's sum, for each block its extent, the length of its
// filter and the filter, and the CRC-32 of all that. A file that is not valid is made again.
const indexMagic = "conclave-audit-index-1\n"

func (x *index) encode() []byte {
	b := append([]byte(indexMagic), x.header[:]...)
	for i := range x.blocks {
		b, _ = binary.Append(b, binary.LittleEndian, &x.blocks[i].extent) // its size is fixed
		b = append(appendUint32s(b, uint32(len(x.blocks[i].terms))), x.blocks[i].terms...)
	}
	return appendUint32s(b, crc32.ChecksumIEEE(b))
}

// decodeIndex returns nil if the file is not valid.
func decodeIndex(file []byte) *index {
	x, end := new(index), len(file)-4
	if end < len(indexMagic)+len(x.header) || !bytes.HasPrefix(file, []byte(indexMagic)) || crc32.ChecksumIEEE(file[:end]) != binary.LittleEndian.Uint32(file[end:]) {
		return nil
	}
	rest := file[len(indexMagic):end]
	for rest = rest[copy(x.header[:], rest):]; len(rest) > 0; {
		var b block
		n, err := binary.Decode(rest, binary.LittleEndian, &b.extent)
		if err != nil || len(rest) < n+4 || b.Offset != x.size() || b.Size <= 0 || b.Size > 2*maxLine {
			return nil
		}
		length := int64(binary.LittleEndian.Uint32(rest[n:]))
		if rest = rest[n+4:]; length == 0 || length > int64(len(rest)) {
			return nil
		}
		b.terms, rest = filter(rest[:length]), rest[length:]
		x.blocks = append(x.blocks, b)
	}
	return x
}

// indexes is what a log keeps in memory of its indexes. They have no names or paths.
type indexes struct {
	mu sync.Mutex
	// newest is the index of the segment that is being written.
	newest *index
	// periods are those of the closed segments that have been indexed, by path.
	periods sync.Map
}

// indexDir is beside the log, where log shippers do not pick the files up.
func (l *Log) indexDir() string { return l.dir + "-index" }

func (l *Log) indexPath(segment string) string {
	return filepath.Join(l.indexDir(), strings.TrimSuffix(filepath.Base(segment), extension))
}

// indexed is an open segment with its index.
type indexed struct {
	*content
	*index
}

// read returns the lines of a block.
func (s *indexed) read(b *block) ([]byte, error) {
	lines := make([]byte, b.Size)
	_, err := s.ReadAt(lines, b.Offset)
	return lines, err
}

// openIndexed opens a segment, and indexes what is not indexed yet. The index of a closed segment
// is stored.
func (l *Log) openIndexed(path string, closed bool) (*indexed, error) {
	c, err := openContent(path)
	if err != nil {
		return nil, err
	}
	x, err := l.indexOf(path, c, closed)
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	if closed {
		l.indexes.periods.Store(path, x.period())
	}
	return &indexed{c, x}, nil
}

func (l *Log) indexOf(path string, c *content, closed bool) (*index, error) {
	p, _ := parsePlace(firstLine(io.NewSectionReader(c, 0, c.size)))
	if closed {
		file, _ := os.ReadFile(l.indexPath(path))
		if x := decodeIndex(file); x != nil && x.header == p.sum && x.size() == c.size {
			return x, nil
		}
	}
	l.indexes.mu.Lock()
	x := l.indexes.newest
	l.indexes.mu.Unlock()
	if x == nil || x.header != p.sum || x.size() > c.size {
		x = &index{header: p.sum}
	}
	first, _ := segmentFirst(path)
	x, err := x.extended(c, first)
	if err != nil {
		return nil, err
	}
	l.indexes.mu.Lock()
	defer l.indexes.mu.Unlock()
	if !closed {
		l.indexes.newest = x
	} else if err := errors.Join(os.MkdirAll(l.indexDir(), 0o700), os.WriteFile(l.indexPath(path), x.encode(), 0o600)); err != nil {
		l.logger.Warn("cannot store the index of an audit log file, so searches are slower", "cause", err)
	}
	return x, nil
}

// periodOf returns the period of a closed segment, if it is known.
func (l *Log) periodOf(path string) (period, bool) {
	p, known := l.indexes.periods.Load(path)
	if !known {
		return noPeriod, false
	}
	return p.(period), true
}

func (l *Log) indexClosed(path string) error {
	if _, known := l.periodOf(path); known {
		return nil
	}
	s, err := l.openIndexed(path, true)
	if err != nil {
		return err
	}
	return s.Close()
}

// removeOrphanedIndexes removes the indexes of files that were deleted or moved.
func (l *Log) removeOrphanedIndexes() error {
	entries, err := os.ReadDir(l.indexDir())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		path := filepath.Join(l.dir, e.Name()+extension)
		if _, ours := segmentFirst(path); ours && storedSize(path) == 0 {
			l.indexes.periods.Delete(path)
			err = errors.Join(err, removeIfExists(l.indexPath(path)))
		}
	}
	return err
}

// firstLine returns the header of a segment, or as much of it as can be read.
func firstLine(in io.Reader) []byte {
	line, _ := bufio.NewReaderSize(in, 8<<10).ReadSlice('\n')
	return bytes.TrimSuffix(line, []byte("\n"))
}
