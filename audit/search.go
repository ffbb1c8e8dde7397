package audit

import (
	"bytes"
	"context"
	"slices"
	"time"
)

// Found is the result of a search.
type Found struct {
	// Calls begin with the newest. Calls of the same moment, such as those of a batch, are never
	// parted, so there can be more than the limit.
	Calls []Call
	// Reached is set if the search has stopped before Query.Since. Calls are complete from this
	// time on.
	Reached time.Time
	// Begins is set if the log begins after Query.Since because its first files are gone.
	Begins time.Time
}

// Search reads the log from its end, until it has the newest calls that fit or the context is done.
// It reads only the blocks that the index selects. What is damaged is passed over, as Verify is
// there to find it.
func (l *Log) Search(ctx context.Context, q Query) (Found, error) {
	w, err := l.newWalk(q.Since, q.Until)
	if err != nil {
		return Found{}, err
	}
	s := &search{selector: newSelector(q), walk: w}
	rest, err := w.run(ctx, s.visit)
	switch {
	case err != nil:
		return Found{}, err
	case rest != nil:
		s.cut(time.UnixMicro(min(rest.Newest+1, w.until)).UTC())
	default:
		s.found.Begins = w.begins(q.Since)
	}
	return s.found, nil
}

type search struct {
	*selector
	walk  *walk
	found Found
}

// pair is a Call that is not parsed yet.
type pair struct {
	kind              Kind
	id                string
	request, response []byte
}

func (p *pair) call() (c Call, ok bool) {
	c.Request, _ = Parse(p.request)
	if p.response != nil {
		c.Response, _ = Parse(p.response)
	}
	return c, c.Request != nil
}

func (s *search) visit(at spot) error {
	if !s.allowsBlock(at.block()) {
		return nil
	}
	lines, err := at.read(at.block())
	if err != nil {
		return err
	}
	var pairs []*pair
	var o outline
	waiting := map[string]*pair{}
	for line := range bytes.Lines(lines) {
		if o.skim(line); o.kind == Response {
			answer(waiting, &o, line)
		} else if s.opens(&o) && s.inPeriod(o.time) {
			p := &pair{kind: o.kind, id: string(o.id), request: line}
			if pairs = append(pairs, p); o.kind == Request {
				waiting[p.id] = p
			}
		}
	}
	if err := s.findResponses(at, waiting); err != nil {
		return err
	}
	for _, p := range slices.Backward(pairs) {
		if s.Result != "" && p.response != nil {
			if o.skim(p.response); !o.has(termOf(byResult, s.Result)) {
				continue
			}
		}
		if c, ok := p.call(); ok && s.fits(c) {
			s.add(c)
		}
	}
	return nil
}

func answer(waiting map[string]*pair, o *outline, line []byte) {
	if p := waiting[string(o.id)]; p != nil {
		p.response = line
		delete(waiting, p.id)
	}
}

func (s *search) inPeriod(stamp []byte) bool {
	at, ok := micros(stamp)
	return ok && at >= s.walk.since && at < s.walk.until
}

// findResponses looks for responses in the blocks after that of their requests, up to the end of
// the next file.
func (s *search) findResponses(at spot, waiting map[string]*pair) error {
	if err := answerFrom(at.indexed, at.number+1, waiting); err != nil || len(waiting) == 0 || at.file == len(s.walk.files)-1 {
		return err
	}
	next, err := s.walk.open(at.file + 1)
	if next == nil {
		return err
	}
	defer next.Close()
	return answerFrom(next, 0, waiting)
}

func answerFrom(s *indexed, first int, waiting map[string]*pair) error {
	var o outline
	for i := first; i < len(s.blocks) && len(waiting) > 0; i++ {
		wanted := false
		for id := range waiting {
			wanted = wanted || s.blocks[i].terms.has(idTerm([]byte(id)))
		}
		if !wanted {
			continue
		}
		lines, err := s.read(&s.blocks[i])
		if err != nil {
			return err
		}
		for line := range bytes.Lines(lines) {
			if o.skim(line); o.kind == Response {
				answer(waiting, &o, line)
			}
			if len(waiting) == 0 {
				break
			}
		}
	}
	return nil
}

// add keeps the newest calls, and from then on looks for none that are older.
func (s *search) add(c Call) {
	calls := s.found.Calls
	i := len(calls)
	for i > 0 && calls[i-1].Request.Time.Before(c.Request.Time) {
		i--
	}
	calls = slices.Insert(calls, i, c)
	if s.found.Calls = calls; len(calls) > s.Limit {
		if oldest := calls[s.Limit-1].Request.Time; calls[len(calls)-1].Request.Time.Before(oldest) {
			s.cut(oldest)
		}
	}
	if c.Request.Time.Before(s.found.Reached) {
		s.cut(s.found.Reached)
	}
}

// cut drops the calls before a time.
func (s *search) cut(floor time.Time) {
	if floor.After(s.found.Reached) {
		s.found.Reached, s.walk.since = floor, floor.UnixMicro()
	}
	s.found.Calls = slices.DeleteFunc(s.found.Calls, func(c Call) bool { return c.Request.Time.Before(s.found.Reached) })
}
