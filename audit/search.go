package audit

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"iter"
	"os"
	"slices"
	"strings"
	"time"
)

// Query selects calls. All that is set must fit.
type Query struct {
	// Namespace is that of the calls; "" is the root namespace alone.
	Namespace string
	// Paths select calls at one of them, or below it. None means all.
	Paths []string
	// By is the name or id of the caller, or the id of their entity. With Entity, the calls of that
	// entity fit as well.
	By, Entity string
	// Since is the first moment that fits, and Until the first that does not.
	Since, Until time.Time
	// Limit is how many of the newest calls are wanted, at least 1.
	Limit int
}

// Call is a request and what was answered.
type Call struct {
	Request *Record
	// Response is nil if the outcome is unknown.
	Response *Record
}

// Found is the result of a search.
type Found struct {
	// Calls begin with the newest. Calls of the same moment, such as those of a batch, are never
	// parted, so there can be more than the limit.
	Calls []Call
	// Reached is set if the search has stopped before Query.Since. Calls are complete from this
	// time on.
	Reached time.Time
	// Begins is set if the log begins after Query.Since because its first files were moved away.
	Begins time.Time
}

const (
	// disorder is how much older than those before it the time of a response is taken to be at
	// most: calls read the clock before they take their turn at the log.
	disorder = 2 * time.Second
	// maxUnpaired bounds the bytes of responses that wait for their request.
	maxUnpaired = 8 << 20
)

// Search reads the log from its end, until it has the newest calls that fit or the context is done.
// What is damaged is passed over, as Verify is there to find it.
func (l *Log) Search(ctx context.Context, q Query) (Found, error) {
	files, err := segments(l.dir)
	if err != nil {
		return Found{}, err
	}
	s := newSearch(q)
	for i := len(files) - 1; i >= 0; i-- {
		// The file after that of Until is read for its responses.
		if i > 0 && begins(files[i-1]).After(q.Until) {
			continue
		}
		for line, err := range backwards(files[i]) {
			switch {
			case errors.Is(err, fs.ErrNotExist): // moved away meanwhile
			case err != nil:
				return Found{}, err
			case !s.take(line):
				return s.found(), nil
			case s.lines%1024 == 0 && ctx.Err() != nil:
				s.stop()
				return s.found(), nil
			}
		}
	}
	found := s.found()
	if len(files) > 0 {
		if n, _ := segmentFirst(files[0]); n > 0 && begins(files[0]).After(q.Since) {
			found.Begins = begins(files[0])
		}
	}
	return found, nil
}

// search compares lines as text, and parses only those that may fit. It relies on the fixed order
// and spelling of appendRecord; times in that form sort as text.
type search struct {
	Query
	// A request fits from floor to before until. Responses before end are the last to be read, and
	// position is the time of the response that was read last.
	floor, until, end, position []byte
	paths                       [][]byte
	responses                   map[string][]byte
	unpaired, lines             int
	calls                       []Call
	reached                     time.Time
}

func newSearch(q Query) *search {
	s := &search{Query: q, until: appendTime(nil, q.Until), responses: map[string][]byte{}}
	s.raise(q.Since)
	for _, path := range q.Paths {
		quoted := appendMember(nil, `,"path":`, path)
		s.paths = append(s.paths, bytes.TrimSuffix(quoted, []byte(`"`)))
	}
	return s
}

func (s *search) raise(floor time.Time) {
	s.floor, s.end = appendTime(s.floor[:0], floor), appendTime(s.end[:0], floor.Add(-disorder))
}

// take reports whether earlier lines can fit.
func (s *search) take(line []byte) bool {
	s.lines++
	rest, ok := bytes.CutPrefix(line, []byte(`{"time":"`))
	if !ok || len(rest) < len(s.until) {
		return true
	}
	at, rest := rest[:len(s.until)], rest[len(s.until):]
	if id, ok := idOf(rest, `","kind":"response","id":"`); ok {
		if s.position = append(s.position[:0], at...); s.mayFit(rest) {
			s.hold(id, line)
		}
		return bytes.Compare(at, s.end) >= 0
	}
	id, ok := idOf(rest, `","kind":"request","id":"`)
	if !ok {
		return true
	}
	response := s.responses[string(id)]
	s.unpaired -= len(response)
	delete(s.responses, string(id))
	if bytes.Compare(at, s.floor) < 0 || bytes.Compare(at, s.until) >= 0 || !s.mayFit(rest) {
		return true
	}
	if r, err := Parse(line); err == nil && s.fits(r) {
		call := Call{Request: r}
		call.Response, _ = Parse(response)
		s.add(call)
	}
	return true
}

func idOf(rest []byte, before string) (id []byte, ok bool) {
	if rest, ok = bytes.CutPrefix(rest, []byte(before)); ok {
		id, _, ok = bytes.Cut(rest, []byte(`"`))
	}
	return id, ok
}

// hold keeps a response until its request comes, which is mostly the next line.
func (s *search) hold(id, line []byte) {
	if s.unpaired += len(line); s.unpaired > maxUnpaired {
		clear(s.responses)
		s.unpaired = len(line)
	}
	s.responses[string(id)] = bytes.Clone(line)
}

func (s *search) mayFit(line []byte) bool {
	return len(s.paths) == 0 || slices.ContainsFunc(s.paths, func(p []byte) bool { return bytes.Contains(line, p) })
}

func (s *search) fits(r *Record) bool {
	below := func(path string) bool { return r.Path == path || strings.HasPrefix(r.Path, path+"/") }
	if r.Namespace != s.Namespace || len(s.Paths) > 0 && !slices.ContainsFunc(s.Paths, below) {
		return false
	}
	entity := r.Field("entity")
	return s.By == "" || strings.EqualFold(r.Identity.Name, s.By) || r.Identity.ID == s.By ||
		entity != "" && (entity == s.By || entity == s.Entity)
}

// add keeps the newest calls, and from then on looks for none that are older.
func (s *search) add(c Call) {
	i := len(s.calls)
	for i > 0 && s.calls[i-1].Request.Time.Before(c.Request.Time) {
		i--
	}
	s.calls = slices.Insert(s.calls, i, c)
	if len(s.calls) > s.Limit {
		if oldest := s.calls[s.Limit-1].Request.Time; s.calls[len(s.calls)-1].Request.Time.Before(oldest) {
			s.cut(oldest)
		}
	}
}

// stop ends the search where it is.
func (s *search) stop() {
	at, err := time.Parse(time.RFC3339Nano, string(s.position))
	if at = at.Add(time.Microsecond); err != nil || at.After(s.Until) {
		at = s.Until
	}
	if at.After(s.Since) && at.After(s.reached) {
		s.cut(at)
	}
}

func (s *search) cut(floor time.Time) {
	s.reached = floor
	s.raise(floor)
	s.calls = slices.DeleteFunc(s.calls, func(c Call) bool { return c.Request.Time.Before(floor) })
}

func (s *search) found() Found { return Found{Calls: s.calls, Reached: s.reached} }

// Field returns the clear value of a field, "" if the record has none of this name.
func (r *Record) Field(name string) string {
	for _, f := range r.Fields {
		if f.Name == name {
			return f.Value
		}
	}
	return ""
}

// begins is when a file was begun, the zero time if its header cannot be read.
func begins(path string) time.Time {
	f, err := openRegular(path, os.O_RDONLY)
	if err != nil {
		return time.Time{}
	}
	defer f.Close()
	line, _ := bufio.NewReaderSize(f, 8<<10).ReadSlice('\n')
	h, _, err := parseHeader(bytes.TrimSuffix(line, []byte("\n")))
	if err != nil {
		return time.Time{}
	}
	return h.Time
}

// backwards yields the lines of a file, the last one first. Each is valid until the next.
func backwards(path string) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		f, err := openRegular(path, os.O_RDONLY)
		if err != nil {
			yield(nil, err)
			return
		}
		defer f.Close()
		end, err := f.Seek(0, io.SeekEnd)
		buffer := make([]byte, min(end, 2*maxLine))
		for err == nil && end > 0 {
			start := max(end-int64(len(buffer)), 0)
			part := buffer[:end-start]
			if _, err = f.ReadAt(part, start); err != nil {
				break
			}
			for i := bytes.LastIndexByte(part, '\n'); i >= 0; i = bytes.LastIndexByte(part, '\n') {
				if !yield(part[i+1:], nil) {
					return
				}
				part = part[:i]
			}
			// The rest is the header, the end of a line that is read again, or too long for a
			// record.
			if end = start; start > 0 && len(part) < len(buffer) {
				end += int64(len(part))
			}
		}
		if err != nil {
			yield(nil, err)
		}
	}
}
