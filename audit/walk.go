package audit

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"math"
	"time"
)

// disorder is how far the time of a record is assumed to differ from its place in the log. It
// matters only for files that are not indexed yet.
const disorder = 2 * time.Hour

// walk visits the blocks of a log that can have records of a period, the newest first.
type walk struct {
	log   *Log
	files []string
	// since and until are in Unix microseconds. A visitor may raise since.
	since, until int64
	// before leaves out the blocks from this record on.
	before uint64
}

// spot is a block of an open segment.
type spot struct {
	*indexed
	file, number int
}

func (s spot) block() *block { return &s.blocks[s.number] }

func (l *Log) newWalk(since, until time.Time) (*walk, error) {
	files, err := segments(l.dir)
	return &walk{log: l, files: files, since: ceilMicros(since), until: ceilMicros(until), before: math.MaxUint64}, err
}

func ceilMicros(t time.Time) int64 { return t.Add(time.Microsecond - 1).UnixMicro() }

// open returns nil for a file that was moved or deleted meanwhile.
func (w *walk) open(file int) (*indexed, error) {
	s, err := w.log.openIndexed(w.files[file], file < len(w.files)-1)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return s, err
}

// run visits blocks until the context is done, but at least one. If it stops early, it returns what
// it has not visited: the records before rest.Next, of which none is newer than rest.Newest.
func (w *walk) run(ctx context.Context, visit func(spot) error) (rest *extent, err error) {
	visited := false
	for file := len(w.files) - 1; file >= 0 && rest == nil && err == nil; file-- {
		if w.skips(file) {
			continue
		}
		s, failed := w.open(file)
		if err = failed; s == nil {
			continue
		}
		for i := len(s.blocks) - 1; i >= 0 && rest == nil && err == nil; i-- {
			switch b := &s.blocks[i]; {
			case b.First >= w.before || !b.overlaps(w.since, w.until):
			case visited && ctx.Err() != nil:
				rest = &extent{Next: b.Next, period: (&index{blocks: s.blocks[:i+1]}).period()}
			default:
				visited, err = true, visit(spot{s, file, i})
			}
		}
		_ = s.Close()
	}
	return rest, err
}

func (w *walk) skips(file int) bool {
	path := w.files[file]
	if first, _ := segmentFirst(path); first >= w.before {
		return true
	}
	if p, known := w.log.periodOf(path); known {
		return !p.overlaps(w.since, w.until)
	}
	if file == len(w.files)-1 {
		return false
	}
	closed := begins(w.files[file+1])
	return !closed.IsZero() && closed.Add(disorder).UnixMicro() < w.since || begins(path).Add(-disorder).UnixMicro() > w.until
}

// begins is when the log begins, if that is after since because its first files are gone.
func (w *walk) begins(since time.Time) time.Time {
	if len(w.files) > 0 {
		if n, _ := segmentFirst(w.files[0]); n > 0 && begins(w.files[0]).After(since) {
			return begins(w.files[0])
		}
	}
	return time.Time{}
}

// headerOf reads the header of a segment.
func headerOf(path string) (header, error) {
	in, err := openSegment(path)
	if err != nil {
		return header{}, err
	}
	defer in.Close()
	h, _, err := parseHeader(firstLine(in))
	return h, err
}

// begins is when a file was begun, the zero time if its header cannot be read.
func begins(path string) time.Time {
	h, _ := headerOf(path)
	return h.Time
}

// Range selects the requests of a period.
type Range struct {
	// Since is the first moment that fits, and Until the first that does not.
	Since, Until time.Time
	// Before continues an earlier pass, see Pass.Rest. It is 0 in the first.
	Before Position
	// Wanted reports whether a line is worth parsing. The line is valid only during the call.
	Wanted func(line []byte) bool
}

// Pass is how far Requests has come.
type Pass struct {
	// Rest is the Range.Before that continues the pass, or 0 if it is complete.
	Rest Position
	// Begins is set if the log begins after Range.Since because its first files are gone.
	Begins time.Time
}

// Requests gives the request records of a period to a function, roughly the newest first, until the
// context is done.
func (l *Log) Requests(ctx context.Context, r Range, each func(*Record) error) (Pass, error) {
	w, err := l.newWalk(r.Since, r.Until)
	if err != nil {
		return Pass{}, err
	}
	if r.Before > 0 {
		w.before = uint64(r.Before)
	}
	const opening, kind = `{"time":"`, `","kind":"request"`
	pass, since, until := Pass{Begins: w.begins(r.Since)}, appendTime(nil, time.UnixMicro(w.since)), appendTime(nil, time.UnixMicro(w.until))
	rest, err := w.run(ctx, func(at spot) error {
		lines, err := at.read(at.block())
		for line := range bytes.Lines(lines) {
			end := len(opening) + len(since)
			if err != nil || len(line) < end || !bytes.HasPrefix(line[end:], []byte(kind)) {
				continue
			}
			if stamp := line[len(opening):end]; bytes.Compare(stamp, since) < 0 || bytes.Compare(stamp, until) >= 0 {
				continue
			}
			if r.Wanted(line) {
				if record, damaged := Parse(line); damaged == nil {
					err = each(record)
				}
			}
		}
		return err
	})
	if rest != nil {
		pass.Rest = Position(rest.Next)
	}
	return pass, err
}
