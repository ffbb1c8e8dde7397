package rotation

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// OnlySettings is the warning in the state of a set of variables that no maximum age applies to.
const OnlySettings = "all its values are settings, so it never becomes overdue"

// Preview is that warning for a preview.
const Preview = "it is a preview, which expires instead of becoming overdue"

// ageStatuses are the statuses of a single field, the most severe first.
var ageStatuses = []string{expired, overdue, dueSoon}

// Ages evaluates single fields under the policies of their secrets.
type Ages struct {
	Query    *variables.Query
	secrets  map[string]*secret
	troubles map[string]Trouble
}

// Of returns when a field got its credential, and one of ageStatuses or "".
func (a *Ages) Of(p reference.Place, field string) (since time.Time, status string, err error) {
	s, err := a.Query.Open(p, 0)
	if err != nil {
		return since, "", err
	}
	whole, err := a.load(s.Record)
	if err != nil || whole == nil {
		return since, "", err
	}
	if since, err = a.Query.Since(s, field); err != nil {
		return since, "", err
	}
	x, item := *whole, *whole.Item
	if s := x.schedule.GetSettings(); field != s.GetPreviousField() { // that is one period older by design
		x.Item, item.Made, item.Oldest = &item, since, since
	}
	return since, MostSevere(x.notes()...), nil
}

// IsScheduled reports whether a schedule rotates a field.
func (a *Ages) IsScheduled(p reference.Place, field string) (bool, error) {
	s, err := a.Query.Open(p, 0)
	if err != nil {
		return false, err
	}
	x, err := a.load(s.Record)
	return err == nil && x != nil && Changes(x.schedule, field) && !x.schedule.Stopped, err
}

// MostSevere returns the first of ageStatuses that is among the statuses, or "".
func MostSevere(statuses ...string) string {
	for _, status := range ageStatuses {
		if slices.Contains(statuses, status) {
			return status
		}
	}
	return ""
}

func (a *Ages) load(record string) (*secret, error) {
	q := a.Query
	if x := a.secrets[record]; x != nil {
		return x, nil
	}
	item, err := q.Inventory.FindKey(q.Tx, q.Now, record)
	if err != nil || item == nil {
		return nil, err
	}
	all, err := loadRules(q.Tx)
	if err != nil {
		return nil, err
	}
	if a.secrets == nil {
		a.secrets = map[string]*secret{}
	}
	a.secrets[record], err = newSecret(q.Tx, q.Now, item, all)
	return a.secrets[record], err
}

// overdueVariables also covers the fields of other secrets. It names none unless the caller can
// read them.
func (x *secret) overdueVariables(q *variables.Query) (names []string, err error) {
	p := reference.Place{Mount: strings.TrimSuffix(x.Path, "/"+x.Name), Path: x.Name}
	hasValue := x.Kind == engine.KindSecret && x.Version != 0 && !x.Deleted
	if !hasValue || !x.isOverdue() || q.MayRead(p) != nil {
		return nil, nil
	}
	s, err := q.Open(p, 0)
	if fault.Is(err, fault.NotFound) { // x.Deleted lags behind a timed deletion
		return nil, nil
	} else if err != nil || s.Info == nil { // raw bytes have no fields
		return nil, err
	}
	ages := Ages{Query: q}
	for _, name := range slices.Sorted(maps.Keys(s.Credentials)) {
		if len(s.Credentials[name]) == 0 {
			continue
		}
		if _, status, err := ages.Of(p, name); err != nil {
			return nil, err
		} else if status == overdue {
			names = append(names, name)
		}
	}
	return names, nil
}
