package scan

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
	"golang.org/x/text/transform"

	"github.com/conclave-secrets/conclave/internal/textfile"
	"github.com/conclave-secrets/conclave/scan/internal/credfile"
	"github.com/conclave-secrets/conclave/scan/internal/rules"
)

const (
	// readSize is also the size of the largest file that is recognized as a key.
	readSize = 64 << 10
	// A larger file is scanned in chunks that overlap by the size of the largest secret.
	chunkSize, overlap = 2 << 20, 32 << 10
)

// source is a file that is being scanned.
type source struct {
	rules.Place
	// format is a file name that selects a parser in place of Path.
	format string
	layer  string
	// order sorts the findings of one path by their commits.
	order        int
	fingerprints bool
	modified     time.Time
	access       func() access
	// expansion and depth are those of the archives that contain the file.
	expansion *expansion
	depth     int
}

// Reader scans a stream, such as standard input, under a name.
func (s *Scanner) Reader(ctx context.Context, name string, r io.Reader) (*Result, error) {
	j := s.start(ctx, Scope{Kind: KindStdin, Paths: []string{name}})
	j.spawn(func() { j.scan(&source{Place: rules.Place{Path: name}}, r, -1) })
	return j.finish()
}

// leavesOut reports whether a path is excluded or in an allowlist, and counts it.
func (j *job) leavesOut(at rules.Place) bool {
	switch {
	case at.Path == ".": // a pattern for hidden files does not mean the whole repository
		return false
	case j.scope.Excludes(at.Path):
		j.exclude(at.Path)
	case j.rules.SkipsPath(at) && !j.readsLockFile(at):
		j.skip(at.Path, "allowlist")
	default:
		return false
	}
	return true
}

// userLeavesOut is leavesOut without the default allowlists, and counts nothing.
func (j *job) userLeavesOut(path string) bool {
	return j.scope.Excludes(path) || j.rules.SkipsPath(rules.Place{Path: path, System: true})
}

// readsLockFile overrides the default allowlist, because the URL of a registry can have a password.
func (j *job) readsLockFile(at rules.Place) bool {
	return !j.options.RulesOnly && credfile.IsLockFile(at.Path) &&
		!j.rules.SkipsPath(rules.Place{Path: at.Path, System: true}) && !strings.Contains(at.Path, "node_modules/")
}

// scan reads a file of a size, which is negative if it is unknown. A failure becomes a gap.
func (j *job) scan(src *source, r io.Reader, size int64) {
	if err := j.read(src, r, size); err != nil {
		j.fail(src.Path, err)
	}
}

func (j *job) fail(path string, err error) {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		err = e.Err
	}
	j.gap(path, err.Error())
}

var (
	readers = sync.Pool{New: func() any { return bufio.NewReaderSize(nil, readSize) }}
	buffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}
)

func (j *job) read(src *source, r io.Reader, size int64) error {
	metered := &meter{job: j, r: r}
	in := readers.Get().(*bufio.Reader)
	in.Reset(metered)
	defer readers.Put(in)
	head, err := in.Peek(readSize)
	if err != nil && err != io.EOF && len(head) == 0 {
		return err
	}
	switch kind := kindOf(head); {
	case j.detectWhole(src, head):
		j.files.Add(1)
		return nil
	case kind == kindText:
		j.files.Add(1)
		return j.readText(src, utf8Reader(in, head))
	case kind == kindBinary:
		j.skip(src.Path, "binary")
		return nil
	case j.options.ArchiveDepth < 0:
		j.skip(src.Path, "archive")
		return nil
	default:
		return j.readArchive(src, kind, in, metered, size)
	}
}

// meter counts what is read, limits its rate, and repeats the first error.
type meter struct {
	job  *job
	r    io.Reader
	read int64
	err  error
}

func (m *meter) Read(p []byte) (n int, err error) {
	if m.err == nil {
		m.err = m.job.ctx.Err()
	}
	if m.err != nil {
		return 0, m.err
	}
	if m.job.limiter != nil {
		p = p[:min(len(p), readSize)]
	}
	n, m.err = m.r.Read(p)
	if m.read += int64(n); m.job.limiter != nil && m.err == nil {
		m.err = m.job.limiter.WaitN(m.job.ctx, n)
	}
	return n, m.err
}

// utf8Reader converts UTF-16 and UTF-32, and drops a byte-order mark.
func utf8Reader(in *bufio.Reader, head []byte) io.Reader {
	switch unmarked := textfile.IsUnmarked(head); {
	case hasPrefix(head, "\xef\xbb\xbf"):
		_, _ = in.Discard(3) // they are buffered
	case hasPrefix(head, "\xff\xfe\x00\x00", "\x00\x00\xfe\xff"):
		return transform.NewReader(in, utf32.UTF32(utf32.LittleEndian, utf32.UseBOM).NewDecoder())
	case hasPrefix(head, "\xff\xfe", "\xfe\xff") || unmarked && head[0] != 0:
		return transform.NewReader(in, unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewDecoder())
	case unmarked:
		return transform.NewReader(in, unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM).NewDecoder())
	}
	return in
}

func hasPrefix(head []byte, prefixes ...string) bool {
	for _, prefix := range prefixes {
		if len(head) >= len(prefix) && string(head[:len(prefix)]) == prefix {
			return true
		}
	}
	return false
}

// chunk is a part of a file in UTF-8 with LF line ends.
type chunk struct {
	position
	text []byte
	// own is the length of the part that the next chunk does not repeat.
	own int
	// whole is the file with its own line ends, if it has only this chunk.
	whole []byte
}

func (j *job) readText(src *source, r io.Reader) error {
	var repeated []byte
	for at := (position{1, 1}); ; {
		buffer := buffers.Get().(*bytes.Buffer)
		buffer.Reset()
		buffer.Write(repeated)
		n, err := buffer.ReadFrom(io.LimitReader(r, chunkSize))
		j.bytes.Add(n)
		j.progress.Bytes.Add(n)
		raw, last := buffer.Bytes(), n < chunkSize || err != nil
		c := chunk{position: at}
		if last {
			c.text = normalize(raw)
			c.own = len(c.text) + 1
			if repeated == nil && err == nil {
				c.whole = raw
			}
		} else {
			cut := cutBefore(raw, len(raw)-overlap)
			repeated = bytes.Clone(raw[cut:])
			c.text = normalize(raw[:cut])
			c.own, at = len(c.text), at.after(c.text)
			c.text = append(c.text, normalize(repeated)...)
		}
		j.workers.share(func() {
			j.detect(src, c)
			buffers.Put(buffer)
		})
		if last {
			return err
		}
	}
}

// cutBefore prefers the start of a line, then a place between words, then one between characters.
func cutBefore(raw []byte, limit int) int {
	window := raw[limit-overlap : limit]
	for _, separators := range []string{"\n", "\r", ",;", " "} {
		if i := bytes.LastIndexAny(window[:len(window)-1], separators); i >= 0 && window[i+1] != '\n' {
			return limit - overlap + i + 1
		}
	}
	for n := 1; n < utf8.UTFMax && (!utf8.RuneStart(raw[limit]) || raw[limit-1] == '\r'); n++ {
		limit--
	}
	return limit
}

// normalize converts line ends to LF. In a text, it reads bytes that are not UTF-8 as Windows-1252.
func normalize(raw []byte) []byte {
	if bytes.IndexByte(raw, '\r') >= 0 {
		raw = bytes.ReplaceAll(bytes.ReplaceAll(raw, []byte("\r\n"), []byte("\n")), []byte("\r"), []byte("\n"))
	}
	if utf8.Valid(raw) || bytes.IndexByte(raw, 0) >= 0 {
		return raw
	}
	text := make([]byte, 0, len(raw)+len(raw)/8)
	for len(raw) > 0 {
		r, size := utf8.DecodeRune(raw)
		if size == 1 && r == utf8.RuneError {
			r = charmap.Windows1252.DecodeByte(raw[0])
		}
		text, raw = utf8.AppendRune(text, r), raw[size:]
	}
	return text
}
