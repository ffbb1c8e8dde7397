package variables

import (
	"cmp"
	"fmt"
	"time"

	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// Audience is who has had the present value of a field. Programs read whole secrets, so these are
// the secret's readers since the value first appeared, and the value's writers.
type Audience struct {
	engine.VariableOrigin
	// Possible readers have read a version that is unknown or no longer kept, or wrote some field
	// before the secret was moved.
	Certain, Possible []readers.Reader
	// Gaps say which readers can be missing.
	Gaps []string
}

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

// ReadersOf requires that the caller can read the secret. Showing the result also requires
// MaySeeReaders.
func (q *Query) ReadersOf(p reference.Place, field string) (a Audience, err error) {
	s, err := q.Open(p, 0)
	if err != nil {
		return a, err
	}
	if a.VariableOrigin, err = q.origin(s, field); err != nil {
		return a, err
	}
	if changed := s.Info[field].GetChanged(); changed != nil && changed.AsTime().Before(a.FirstWritten) {
		a.FirstWritten, a.Uncertain = changed.AsTime(), true // the value has returned after it left the change log
	}
	history, err := q.Readers.History(q.Tx.View, s.Record)
	if err != nil {
		return a, err
	}
	since := a.FirstWritten.Truncate(time.Second)
	for _, r := range history.Readers {
		certain, possible := readers.History{Readers: []readers.Reader{r}}.Since(max(a.FirstVersion, 1), since)
		switch {
		case r.Kind == readers.Writer && len(certain) > 0: // its record does not say which fields it wrote
			a.Possible = append(a.Possible, r)
		case a.FirstVersion > 0 && len(certain) > 0, a.FirstVersion == 0 && !a.Uncertain && r.Last.After(since):
			a.Certain = append(a.Certain, r)
		case !a.Uncertain && r.ReadOnlyBefore(since):
		case a.Uncertain || len(possible) > 0 || a.FirstVersion == 0 && !r.Latest().Before(since):
			a.Possible = append(a.Possible, r)
		}
	}
	if a.Uncertain {
		since = time.Time{}
	}
	if a.Gaps, err = readers.Gaps(q.Tx.View, q.Now, since); history.ForgottenLast.After(since) {
		a.Gaps = append(a.Gaps, fmt.Sprintf("Earlier readers of %s are missing, because it has had more than %d.", p, readers.Most))
	}
	// A recent origin proves nothing: pruning or a move can have removed an earlier one.
	a.Gaps = append(a.Gaps, "Readers and writers can be missing after 90 days, or if their version is no longer retained.")
	if err == nil {
		err = q.addReadersInConfig(&a, s, field)
	}
	return a, err
}

// MaySeeReaders reports whether the caller can list the readers of a secret.
func (q *Query) MaySeeReaders(s *Secret) bool {
	return !s.Issued() && q.May(policy.Read, s.Mount+"/"+s.target.Route.Reveals.About+s.target.Rest)
}

// Outdated returns the running programs that use a version with another value of a field. Possible
// are those with a version from before its last change that is no longer kept, and those
// that have not opened a changed file.
func (q *Query) Outdated(s *Secret, field string) (certain, possible []readers.Reader, err error) {
	o, err := q.origin(s, field)
	if err != nil {
		return nil, nil, err
	}
	census, err := q.Readers.Of(q.Tx.View, s.Record)
	for _, r := range census.Current {
		switch {
		case r.Unread:
			possible = append(possible, r)
		case !r.Confirms:
		case s.Static:
			if r.Last.Unix() < o.Written.Unix() {
				certain = append(certain, r)
			}
		case r.Version < cmp.Or(o.Version, o.FirstVersion):
			if had, err := q.Open(s.Place, r.Version); err != nil {
				possible = append(possible, r)
			} else if had.text(field) != s.text(field) {
				certain = append(certain, r)
			}
		}
	}
	return certain, possible, err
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
