package audit

import (
	"bytes"
	"context"
)

// End is the position after the last record that can be read from the files.
func (l *Log) End() Position { return Position(l.written.Load()) }

// Tail returns the calls that fit a query and were completed from a position on, the oldest first,
// and the position at which to continue. It stops at the query's limit, or when the context is
// done. The query's times do not apply.
func (l *Log) Tail(ctx context.Context, q Query, from Position) ([]Call, Position, error) {
	t := &tailer{selector: newSelector(q), next: uint64(from), end: l.written.Load(), requests: map[string][]byte{}}
	if t.next >= t.end {
		return nil, Position(t.end), nil
	}
	w, err := l.newWalk(q.Since, q.Until)
	for file := 0; file < len(w.files) && err == nil && !t.done(ctx); file++ {
		if file+1 < len(w.files) {
			if following, _ := segmentFirst(w.files[file+1]); following+lookBack <= t.next {
				continue
			}
		}
		var s *indexed
		if s, err = w.open(file); s != nil {
			err = t.segment(ctx, s)
			_ = s.Close()
		}
	}
	return t.calls, Position(t.next), err
}

// lookBack is how many records before its position a tail reads, for the requests of responses.
const lookBack = 1000

type tailer struct {
	*selector
	next, end uint64
	requests  map[string][]byte // that wait for their response, by ID
	calls     []Call
}

func (t *tailer) done(ctx context.Context) bool {
	return t.next >= t.end || len(t.calls) >= t.Limit || ctx.Err() != nil
}

func (t *tailer) segment(ctx context.Context, s *indexed) error {
	var o outline
	for i := 0; i < len(s.blocks) && !t.done(ctx); i++ {
		b := &s.blocks[i]
		if b.Next+lookBack <= t.next {
			continue
		}
		lines, err := s.read(b)
		if err != nil {
			return err
		}
		n := b.First
		for line := range bytes.Lines(lines) {
			if n >= t.end || len(t.calls) >= t.Limit {
				break
			}
			o.read(line)
			t.take(&o, line, n >= t.next)
			n++
			t.next = max(t.next, n)
		}
	}
	return nil
}

func (t *tailer) take(o *outline, line []byte, isNew bool) {
	p := pair{request: line}
	switch o.kind {
	case Request:
		t.requests[string(o.id)] = line
		return
	case Response:
		// A response repeats the caller and the path, so it can stand in for a distant request.
		if p.response = line; t.requests[string(o.id)] != nil {
			p.request = t.requests[string(o.id)]
			delete(t.requests, string(o.id))
			o.read(p.request)
		}
		o.kind = Request
	}
	if isNew && t.opens(o) {
		if c, ok := p.call(); ok && t.fits(c) {
			t.calls = append(t.calls, c)
		}
	}
}
