package audit

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// Line is a line of a log.
type Line struct {
	// N is its sequence number.
	N Position
	// Text has no line feed. It is valid until the follower's next call.
	Text []byte
	// Header says that it is the first line of a file, which Parse does not read.
	Header bool
}

// Sum returns the line's checksum. A number can be used again after a disk was set back, but not
// with the same sum.
func (l Line) Sum() []byte {
	end := len(l.Text) - len(lineEnd)
	return l.Text[end-len(link{}) : end]
}

// Time returns when the line was written, or the zero time if it is damaged.
func (l Line) Time() time.Time {
	_, rest, _ := bytes.Cut(l.Text, []byte(`"time":"`))
	text, _, _ := bytes.Cut(rest, []byte(`"`))
	t, _ := time.Parse(time.RFC3339, string(text))
	return t
}

// Gap is a range of records, including Last, that a log no longer has: their files were moved or
// deleted, or their lines are damaged.
type Gap struct{ First, Last Position }

func (g *Gap) Error() string { return fmt.Sprintf("records %d to %d are missing", g.First, g.Last) }

// Follower reads the lines of a log in order, across files. It yields only what is synced, because
// after a power failure the rest is cut off and its numbers are used again. It does not verify the
// hash chain. A Follower is for one goroutine.
type Follower struct {
	dir  string
	log  *Log // nil if no node has the log open
	next Position
	// damaged counts the lines that were read after the record before next.
	damaged uint64

	file  io.ReadCloser
	in    *bufio.Reader
	first Position // of the open file
	held  []byte   // the line after a gap
}

// Follow returns a follower whose first line is the one at a position.
func (l *Log) Follow(from Position) *Follower { return &Follower{dir: l.dir, log: l, next: from} }

// FollowDir is Follow for the files in a directory. It reads to their end.
func FollowDir(dir string, from Position) *Follower { return &Follower{dir: dir, next: from} }

// SyncedTo returns the position after the last record that is on the disk.
func (l *Log) SyncedTo() Position { return Position(l.synced.Load()) }

// Live reports whether the follower reads an open log, which grows.
func (f *Follower) Live() bool { return f.log != nil }

// Position returns the number of the next line.
func (f *Follower) Position() Position { return f.next }

// Reset continues at another position, and releases the open file until the next line is read.
func (f *Follower) Reset(to Position) {
	f.Close()
	f.next, f.damaged = to, 0
}

// Close releases the open file.
func (f *Follower) Close() {
	if f.file != nil {
		_ = f.file.Close() // It was only read.
	}
	f.file, f.in, f.held = nil, nil, nil
}

// Next returns the next line. The error is io.EOF if there is none yet, and a *Gap where records
// are missing. The following call continues after the gap.
func (f *Follower) Next() (Line, error) {
	end := Position(math.MaxUint64)
	if f.log != nil {
		end = f.log.SyncedTo()
	}
	for f.next < end {
		text, err := f.read()
		if err == io.EOF {
			if err = f.advance(end); err == nil {
				continue
			}
		}
		if err != nil {
			f.Close()
			return Line{}, err
		}
		switch n, ok := numberOf(text); {
		case ok && n+1 == f.next: // the follower is looking for its position
			f.damaged = 0
		case !ok || n < f.next:
			f.damaged++
		case n == f.next:
			f.next, f.damaged = n+1, 0
			return Line{N: n, Text: text, Header: isHeader(text)}, nil
		case isIntact(text): // a damaged number must not skip the lines that follow it
			f.held = text
			return Line{}, f.skipTo(min(n, end))
		default:
			f.damaged++
		}
	}
	return Line{}, io.EOF
}

// DamagedTail returns the number of lines after the last record that Next could read. No gap
// reports them, because no intact record follows. It is valid after Next has returned io.EOF.
func (f *Follower) DamagedTail() uint64 { return f.damaged }

func isIntact(line []byte) bool {
	p, ok := parsePlace(line)
	return ok && p.sum == linkTo(tlog.RecordHash(p.leaf))
}

func (f *Follower) skipTo(n Position) *Gap {
	gap := &Gap{First: f.next, Last: n - 1}
	f.next, f.damaged = n, 0
	return gap
}

// read returns the next whole line of the open file.
func (f *Follower) read() ([]byte, error) {
	if text := f.held; text != nil {
		f.held = nil
		return text, nil
	}
	if f.file == nil {
		return nil, io.EOF
	}
	text, err := f.in.ReadSlice('\n')
	for err == bufio.ErrBufferFull { // damage; the rest of the line has no number
		text, err = f.in.ReadSlice('\n')
	}
	if err != nil {
		return nil, err
	}
	return text[:len(text)-1], nil
}

// advance opens the file that has the next line, after the open file is read to its end.
func (f *Follower) advance(end Position) error {
	paths, err := segments(f.dir)
	if err != nil {
		return err
	}
	path, first, later := "", Position(0), end
	for _, p := range paths {
		n, _ := segmentFirst(p)
		if Position(n) > f.next {
			later = min(Position(n), end)
			break
		}
		path, first = p, Position(n)
	}
	if path == "" || f.file != nil && first <= f.first {
		if later == math.MaxUint64 {
			return io.EOF
		}
		return f.skipTo(later)
	}
	file, err := openSegment(path)
	if errors.Is(err, fs.ErrNotExist) { // moved since it was listed
		return f.advance(end)
	}
	if err != nil {
		return err
	}
	in := f.in
	if f.Close(); in == nil {
		in = bufio.NewReaderSize(file, maxLine)
	}
	in.Reset(file)
	f.file, f.in, f.first = file, in, first
	return nil
}

// numberOf reads the sequence number at the end of a line, without allocating.
func numberOf(line []byte) (n Position, ok bool) {
	end := len(line) - len(prevMember+`"`+sumMember+lineEnd) - 2*len(link{})
	if end < 0 || !bytes.HasPrefix(line[end:], []byte(prevMember)) {
		return 0, false
	}
	i, weight := end, Position(1)
	for ; i > 0 && end-i < 18 && line[i-1] >= '0' && line[i-1] <= '9'; i-- {
		n += Position(line[i-1]-'0') * weight
		weight *= 10
	}
	return n, i < end && bytes.HasSuffix(line[:i], []byte(numMember))
}

// Wait returns when Next has something to return. It does not ask for an fsync.
func (f *Follower) Wait(ctx context.Context) error {
	l := f.log
	for l.SyncedTo() <= f.next {
		l.mu.Lock()
		if l.syncing == nil {
			l.syncing = make(chan struct{})
		}
		synced, err, behind := l.syncing, l.err.Load(), l.SyncedTo() > f.next
		l.mu.Unlock()
		switch {
		case behind:
			return nil
		case err != nil:
			return err
		}
		select {
		case <-synced:
		case <-ctx.Done():
			return fault.From(ctx.Err())
		}
	}
	return nil
}

// Origin is whose log a directory has, and where its files begin.
type Origin struct {
	Cluster, Node string
	First         Position
}

// OriginOf reads the header of the oldest file in a directory.
func OriginOf(dir string) (Origin, error) {
	paths, err := segments(dir)
	if err != nil {
		return Origin{}, fault.Wrap(err, fault.NotFound, "cannot read %s: %v", dir, err)
	}
	if len(paths) == 0 {
		return Origin{}, fault.New(fault.NotFound, "there is no audit log in %s; a node keeps it in the audit directory of its data directory", dir)
	}
	h, err := headerOf(paths[0])
	if err != nil {
		return Origin{}, fault.Wrap(err, fault.Invalid, "cannot read %s: %v", paths[0], err)
	}
	return Origin{Cluster: h.Cluster, Node: h.Node, First: Position(h.N)}, nil
}

// Since returns the position of the first line that is not older than a time, or the end of what
// is synced. The zero time gives the oldest line that the log still has.
func (l *Log) Since(t time.Time) (Position, error) {
	paths, err := segments(l.dir)
	if err != nil {
		return 0, err
	}
	from := uint64(0)
	for i := len(paths) - 1; i >= 0; i-- {
		from, _ = segmentFirst(paths[i])
		if h, err := headerOf(paths[i]); err == nil && h.Time.Before(t) {
			break
		}
	}
	f := l.Follow(min(Position(from), l.SyncedTo()))
	defer f.Close()
	for {
		line, err := f.Next()
		_, gap := errors.AsType[*Gap](err)
		switch {
		case gap:
		case err == io.EOF:
			return f.Position(), nil
		case err != nil:
			return 0, err
		case !line.Time().Before(t):
			return line.N, nil
		}
	}
}
