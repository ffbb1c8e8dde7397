package variables

import (
	"cmp"
	"time"

	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// origin returns only times for a static role.
func (q *Query) origin(s *Secret, field string) (o engine.VariableOrigin, err error) {
	if s.Info == nil {
		item, err := q.Inventory.FindKey(q.Tx, q.Now, s.Record)
		if item != nil {
			o.Written, o.FirstWritten = item.Made, item.Made
		}
		return o, err
	}
	if s.origins == nil {
		s.origins, err = s.target.Mount.Engine.Credentials.Values.VariableOrigins(q.callTo(s.target))
	}
	return s.origins[field], err
}

// Since returns when a field got its credential. It is the zero time if that is unknown.
func (q *Query) Since(s *Secret, field string) (time.Time, error) {
	if info := s.Info[field]; info.GetChanged() != nil && !info.Reference {
		return info.Changed.AsTime(), nil
	}
	o, err := q.origin(s, field)
	return o.FirstWritten, err
}

// MaySeeReaders reports whether the caller can list the readers of a secret.
func (q *Query) MaySeeReaders(s *Secret) bool {
	return !s.Issued() && q.May(policy.Read, s.Mount+"/"+s.target.Route.Reveals.About+s.target.Rest)
}

// Outdated returns the running programs that use a version with another value of a field. Possible
// are those with a version from before its last change that is no longer kept, and those
// that have not opened a changed file.
func (q *Query) Outdated(s *Secret, field string) (all []readers.Holder, err error) {
	o, err := q.origin(s, field)
	if err != nil {
		return nil, err
	}
	census, err := q.Readers.Of(q.Tx.View, s.Record)
	for _, r := range census.Current {
		switch {
		case r.Unread:
			all = append(all, readers.Holder{Reader: r, Certainty: readers.Possible})
		case !r.HasConfirmed():
		case s.Static:
			if r.Last.Unix() < o.Written.Unix() {
				all = append(all, readers.Holder{Reader: r, Certainty: readers.Certain})
			}
		case r.Version < cmp.Or(o.Version, o.FirstVersion):
			if had, err := q.Open(s.Place, r.Version); err != nil {
				all = append(all, readers.Holder{Reader: r, Certainty: readers.Possible})
			} else if had.text(field) != s.text(field) {
				all = append(all, readers.Holder{Reader: r, Certainty: readers.Certain})
			}
		}
	}
	return all, err
}

// text returns the value of a field, or the text of a reference.
func (s *Secret) text(field string) string {
	for _, r := range s.References {
		if r.Name == field {
			return reference.Text(r)
		}
	}
	return s.Fields[field]
}

// NewestBetween implements readers.Store.NewestBetween.
func (s *Store) NewestBetween(v *state.View, m *mount.Mount, name string, from, until time.Time) readers.Versions {
	first, last := uint32(1), v.Index(m.Prefix+name).Version
	q := s.Exempt(v.Begin(false), until, guard.Bookkeeping)
	retained, _ := q.Versions(reference.Place{Mount: s.Mounts.PathOf(v, m.Prefix), Path: name}) // without them, each version is possible
	for _, x := range retained {
		if created := x.Created.AsTime(); created.Before(from) {
			first = x.Version
		} else if created.After(until) {
			last = min(last, x.Version-1)
		}
	}
	return readers.Between(first, max(first, last), readers.Possible)
}
