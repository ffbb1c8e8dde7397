package audit

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sort"
	"strings"
	"sync"

	"github.com/klauspost/compress/zstd"
)

// A closed segment can be compressed. N.jsonl.zst then replaces N.jsonl, and the rest of the
// package still knows it by its plain name. The file is in Zstandard's seekable format, which
// zstdcat reads:
//
//	frame ... | 0x184D2A5E, table size | (compressed size, plain size) ... | frames, 0, 0x8F92EAB1
//
// Numbers have 4 bytes, little endian.
const (
	compressedSuffix = ".zst"
	tableMagic       = 0x184D2A5E
	footerMagic      = 0x8F92EAB1
	footerSize       = 9
	// maxUnseekable bounds a file that another program has compressed, which is read into memory.
	maxUnseekable = 2 * defaultSegmentBytes
)

// errCompressed marks a compressed file that does not decompress.
var errCompressed = errors.New("the compressed data is invalid")

// openEither opens a segment in whichever form exists. The plain file takes precedence, because it
// is removed last.
func openEither(path string) (f *os.File, compressed bool, err error) {
	f, err = os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		if f, other := os.Open(path + compressedSuffix); !errors.Is(other, fs.ErrNotExist) {
			return f, true, other
		}
	}
	return f, strings.HasSuffix(path, compressedSuffix), err
}

// openSegment returns the plain bytes of a segment. The result is an *os.File unless the segment is
// compressed.
func openSegment(path string) (io.ReadCloser, error) {
	f, compressed, err := openEither(path)
	if err != nil {
		return nil, err
	}
	if !compressed {
		return f, nil
	}
	d, err := zstd.NewReader(f, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxUnseekable))
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &decompressor{d, f}, nil
}

type decompressor struct {
	decoder *zstd.Decoder
	file    *os.File
}

func (d *decompressor) Read(b []byte) (int, error) {
	n, err := d.decoder.Read(b)
	if _, disk := errors.AsType[*fs.PathError](err); err != nil && err != io.EOF && !disk {
		err = fmt.Errorf("%w: %v", errCompressed, err)
	}
	return n, err
}

func (d *decompressor) Close() error {
	d.decoder.Close()
	return d.file.Close()
}

// content gives random access to the plain bytes of a segment, as far as they were written when it
// was opened.
type content struct {
	io.ReaderAt
	io.Closer
	size int64
}

func openContent(path string) (*content, error) {
	f, compressed, err := openEither(path)
	if err != nil {
		return nil, err
	}
	c := &content{ReaderAt: f, Closer: f}
	if c.size, err = f.Seek(0, io.SeekEnd); err == nil && compressed {
		err = c.decompress(f)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return c, nil
}

func (c *content) decompress(f *os.File) error {
	if frames := readFrameTable(f, c.size); frames != nil {
		c.ReaderAt, c.size = frames, frames.starts[len(frames.starts)-1].plain
		return nil
	}
	in, err := openSegment(f.Name())
	if err != nil {
		return err
	}
	defer in.Close()
	plain, err := io.ReadAll(io.LimitReader(in, maxUnseekable+1))
	if len(plain) > maxUnseekable {
		return fmt.Errorf("%s is too large for an audit log file", f.Name())
	}
	c.ReaderAt, c.size = bytes.NewReader(plain), int64(len(plain))
	return err
}

// frames reads a compressed file by its table.
type frames struct {
	file io.ReaderAt
	// starts has an entry for each frame, and one for the end.
	starts []frameStart
	// plain is the content of the frame with the number current.
	plain   []byte
	current int
}

type frameStart struct{ stored, plain int64 }

// readFrameTable returns nil if the file has no valid table.
func readFrameTable(f io.ReaderAt, size int64) *frames {
	var footer [footerSize]byte
	if _, err := f.ReadAt(footer[:], size-footerSize); err != nil || footer[4] != 0 || binary.LittleEndian.Uint32(footer[5:]) != footerMagic {
		return nil
	}
	tableSize := 8 * int64(binary.LittleEndian.Uint32(footer[:]))
	if tableSize > min(size-footerSize, maxLine) {
		return nil
	}
	table := make([]byte, tableSize)
	if _, err := f.ReadAt(table, size-footerSize-tableSize); err != nil {
		return nil
	}
	all, at := &frames{file: f, starts: []frameStart{{}}, current: -1}, frameStart{}
	for ; len(table) > 0; table = table[8:] {
		at.stored += int64(binary.LittleEndian.Uint32(table))
		at.plain += int64(binary.LittleEndian.Uint32(table[4:]))
		all.starts = append(all.starts, at)
	}
	if at.stored != size-footerSize-tableSize-8 {
		return nil
	}
	return all
}

var frameDecoder = sync.OnceValue(func() *zstd.Decoder {
	d, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(2), zstd.WithDecoderMaxMemory(4*maxLine)) // the options are valid
	return d
})

func (f *frames) ReadAt(b []byte, offset int64) (n int, err error) {
	for n < len(b) {
		at := offset + int64(n)
		i := sort.Search(len(f.starts), func(i int) bool { return f.starts[i].plain > at }) - 1
		if i == len(f.starts)-1 {
			return n, io.EOF
		}
		if err := f.load(i); err != nil {
			return n, err
		}
		n += copy(b[n:], f.plain[at-f.starts[i].plain:])
	}
	return n, nil
}

func (f *frames) load(i int) (err error) {
	if f.current == i {
		return nil
	}
	from, to := f.starts[i], f.starts[i+1]
	stored := make([]byte, to.stored-from.stored)
	if _, err := f.file.ReadAt(stored, from.stored); err != nil {
		return err
	}
	f.current = -1
	if f.plain, err = frameDecoder().DecodeAll(stored, f.plain[:0]); err != nil || int64(len(f.plain)) != to.plain-from.plain {
		return errCompressed
	}
	f.current = i
	return nil
}
