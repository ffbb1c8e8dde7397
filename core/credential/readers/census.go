package readers

import (
	"slices"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
)

// Census says what uses a secret, and in which version. Reads of the last seconds may be missing.
type Census struct {
	// Current are the running instances and the other readers that have neither signed off nor been
	// replaced. Stopped are the rest. Both begin with the most recent.
	Current, Stopped []Reader
	// Restarting are those of Stopped that have this State, each instance separately.
	Restarting []Reader

	record *peerv1.ReadersRecord
	gaps   []string
}

// Complete reports whether Current has every program that can be using the given version or a later
// one. A program that was dropped, or whose read was lost, may never read again.
func (c Census) Complete(oldest uint32) bool {
	return c.record.Forgotten <= c.record.ForgottenInactive && len(c.gaps) == 0 && c.record.UntrackedVersion < max(oldest, 1)
}

// Of takes the path of a secret's record in its namespace.
func (s *Store) Of(v *state.View, secret string) (c Census, err error) {
	now := s.host.Node().Now()
	r, instances, err := loadAll(v, secret, now)
	if err != nil {
		return c, err
	}
	all := slices.Concat(r.Readers, instances) // an instance can be the successor of a plain reader
	replaced := replacedAmong(v, all, now)
	isCurrent := func(x *peerv1.Reader) bool { return x.SignedOff == 0 && !replaced[x] }
	for _, x := range all {
		switch reader := export(v, x, now, replaced[x]); {
		case reader.State == Restarting:
			c.Restarting = append(c.Restarting, reader)
		case !isCurrent(x):
		case x.Kind == Instance && x.Instance != "":
			reader.ID = namedID(x.Id, x.Instance)
			fallthrough
		default:
			c.Current = append(c.Current, reader)
		}
	}
	r.Readers = slices.DeleteFunc(r.Readers, isCurrent)
	for _, x := range slices.DeleteFunc(instances, isCurrent) {
		archive(r, x)
	}
	for _, x := range r.Readers {
		c.Stopped = append(c.Stopped, export(v, x, now, replaced[x]))
	}
	for _, list := range [][]Reader{c.Current, c.Restarting, c.Stopped} {
		sortByLast(list)
	}
	c.record = r
	c.gaps, err = Gaps(v, now, time.Time{})
	return c, err
}

func loadAll(v *state.View, secret string, now time.Time) (r *peerv1.ReadersRecord, instances []*peerv1.Reader, err error) {
	if r, err = load(v.Begin(false), secret, now); err == nil {
		instances, err = instancesOf(v, secret, "")
	}
	return r, instances, err
}

// History is all that is known of who has read a secret.
type History struct {
	// Readers begin with the most recent. The Version of an instance is the highest that it read.
	Readers []Reader
	// ForgottenLast is the latest time at which a reader may have read that was dropped for lack of
	// room. It is the zero time if none was dropped.
	ForgottenLast time.Time
}

// History is for incidents. Nothing that a reader does removes it from the result unnoticed.
func (s *Store) History(v *state.View, secret string) (History, error) {
	now := s.host.Node().Now()
	r, instances, err := loadAll(v, secret, now)
	if err != nil {
		return History{}, err
	}
	for _, x := range instances {
		x.Version = x.Highest
	}
	h, all := History{}, slices.Concat(r.Readers, instances)
	replaced := replacedAmong(v, all, now)
	for _, x := range all {
		h.Readers = append(h.Readers, export(v, x, now, replaced[x]))
	}
	sortByLast(h.Readers)
	if r.ForgottenLast != 0 {
		h.ForgottenLast = time.Unix(r.ForgottenLast, 0).Add(Lag)
	}
	return h, nil
}

// LastReads returns when each caller last read one of the secrets whose records begin with some
// prefixes, by Reader.Caller. Forgotten is the latest History.ForgottenLast.
func (s *Store) LastReads(v *state.View, prefixes ...string) (last map[string]time.Time, forgotten time.Time, err error) {
	last = map[string]time.Time{}
	for _, prefix := range prefixes {
		for record := range v.Scan(Prefix+prefix, "") {
			h, err := s.History(v, record[len(Prefix):])
			if err != nil {
				return nil, forgotten, err
			}
			if h.ForgottenLast.After(forgotten) {
				forgotten = h.ForgottenLast
			}
			for _, r := range h.Readers {
				if r.Last.After(last[r.Caller()]) {
					last[r.Caller()] = r.Last
				}
			}
		}
	}
	return last, forgotten, nil
}
