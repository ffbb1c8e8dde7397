package readers

import (
	"cmp"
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
	// Restarting are the programs that confirmed a version, and signed off within RestartTime. An
	// agent that is stopped cannot tell whether its program stops too.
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
	c.Restarting = exported(slices.DeleteFunc(slices.Concat(r.Readers, instances), func(x *peerv1.Reader) bool { return !isRestarting(x, now) }))
	all := slices.Concat(r.Readers, instances) // an instance can be the successor of a plain reader
	slices.SortStableFunc(all, lastFirst)
	live := slices.DeleteFunc(current(v, all, now), func(x *peerv1.Reader) bool { return x.Instance != "" })
	newer := successorsAmong(all)
	r.Readers = slices.DeleteFunc(r.Readers, func(x *peerv1.Reader) bool { return slices.Contains(live, x) })
	for _, x := range instances {
		if x.SignedOff != 0 || newer.replace(v, x, now) {
			archive(r, x)
			continue
		}
		x.Untracked = isCutOff(v, x, now)
		live = append(live, x)
		if x.Kind == Instance {
			x.Id = namedID(x.Id, x.Instance)
		}
	}
	c.record, c.Current, c.Stopped = r, exported(live), exported(r.Readers)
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
		x.Version, x.Confirms, x.Untracked = x.Highest, false, isCutOff(v, x, now)
	}
	h := History{Readers: exported(append(r.Readers, instances...))}
	if r.ForgottenLast != 0 {
		h.ForgottenLast = time.Unix(r.ForgottenLast, 0).Add(Lag)
	}
	return h, nil
}

// Since returns the readers of a version or a later one, given the time at which that version was
// written. Possible are those who read afterward, but whose highest version was not recorded.
// Readers are missing if ForgottenLast is not before that time, or if there are Gaps since.
func (h History) Since(version uint32, written time.Time) (certain, possible []Reader) {
	for _, r := range h.Readers {
		inexact := r.Version == 0 || r.Instance == "" && (r.Confirms || !r.SignedOff.IsZero())
		switch {
		case r.Version >= version:
			certain = append(certain, r)
		case inexact && max(cmp.Or(r.SignedOff, r.Latest()).Unix(), r.Last.Unix()) >= written.Unix(): // Carry backdates a sign-off
			possible = append(possible, r)
		}
	}
	return certain, possible
}

// WasRead reports whether one of the readers may have read a version, which was replaced by a time.
func (h History) WasRead(version uint32, written, replaced time.Time) (read, uncertain bool) {
	certain, possible := h.Since(version, written)
	inTime := func(r Reader) bool { return r.Version == version || !r.First.After(replaced) }
	uncertain = !slices.ContainsFunc(certain, inTime)
	return !uncertain || slices.ContainsFunc(possible, inTime), uncertain
}
