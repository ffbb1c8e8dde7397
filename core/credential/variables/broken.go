package variables

import (
	"path"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// targetAt returns the secret with a record, if a reference could name it.
func (s *Store) targetAt(v *state.View, record string) (p reference.Place, ok bool) {
	if p, ok := s.roleAt(v, record); ok {
		return p, true
	}
	id, name, _ := strings.Cut(record, "/")
	depth := strings.Count(name, "/")
	switch {
	case id == "core", strings.HasPrefix(name, engine.Private):
		return p, false
	case depth < 3 && strings.Count(name, ".") < 2:
		return p, false
	case depth == 3 && path.Base(name) == reference.Config && !IsSet(v, path.Dir(name)):
		return p, false
	}
	m := s.Mounts.ByPrefix(v, record[:len(id)+1])
	if m == nil || m.Engine.Revealing() == nil {
		return p, false
	}
	if p.Mount, p.Path = s.Mounts.PathOf(v, m.Prefix), name; m.IsKV() {
		return p, depth >= 3
	}
	route := m.Engine.Revealing()
	role, ok := strings.CutPrefix(name, route.Reveals.Record)
	area, _, _ := strings.Cut(route.Pattern, "/")
	p.Path, p.Static = area+"/"+role, true
	return p, ok
}

// DependentsAt is Dependents for the caller of a request, and the record of a secret. It includes
// adopted files.
func (s *Store) DependentsAt(call *engine.Call, record string) (visible []*conclavev1.Dependent, hidden int, err error) {
	q := s.For(call)
	p, ok := s.targetAt(q.Tx.View, record)
	if !ok {
		return nil, 0, nil
	}
	all, err := q.referrers(p)
	all = append(all, s.Exempt(q.Tx.View.Begin(false), q.Now, guard.Bookkeeping).adopters(p)...)
	visible, hidden = q.disclose(all, func(reference.Place, *conclavev1.Dependent) bool { return true })
	return visible, hidden, err
}

// Broken returns a warning for each secret that references can use before a transaction, but not
// after it. It compares outcomes, so it covers every route. It never fails a write.
func (s *Store) Broken(tx *state.Tx, now time.Time, by access.Actor, remote string) (warnings []string) {
	for key := range tx.Written() {
		p, ok := s.targetAt(tx.View, key.Path)
		if !ok || key.Namespace != tx.View.Namespace() || tx.View.RevisionOf(key.Path) == 0 {
			continue
		}
		before, after := s.Exempt(tx.View.Begin(false), now, guard.Bookkeeping), s.Exempt(tx, now, guard.Bookkeeping)
		all, _ := before.referrers(p)
		if before.isSet(p) {
			for i := range all {
				all[i].variables = all[i].variables[:1] // the result is the same for each
			}
		}
		caller, from := by.Acting()
		writer := s.As(before.Tx, now, caller, from, remote)
		visible, hidden := writer.disclose(all, func(config reference.Place, d *conclavev1.Dependent) bool {
			if before.isSet(p) { // a set can lose a variable, unless a reference names it
				return after.isBroken(config) && !before.isBroken(config)
			}
			part := &conclavev1.ReferencePart{Mount: p.Mount, Path: p.Path, Static: p.Static, Kind: p.Kind, Field: d.Field}
			return after.CheckTarget(config, part) != nil && before.CheckTarget(config, part) == nil
		})
		if services := reference.Services(visible, hidden); services != "" {
			warnings = append(warnings, reference.Broken+services+" can no longer start. Restore "+p.String()+", or change the references; see 'conclave env set --help'.")
		}
		visible, hidden = writer.disclose(before.adopters(p), func(_ reference.Place, d *conclavev1.Dependent) bool { return !after.hasField(p, d.Field) })
		if services := reference.Services(visible, hidden); services != "" {
			warnings = append(warnings, reference.Broken+"the adopted servers of "+services+" get no further values, and can lose a file at their next reboot. Restore "+
				p.String()+", or remove it there with 'conclave adopt edit'.")
		}
	}
	return warnings
}

func (q *Query) isBroken(config reference.Place) bool {
	content, err := q.Content(config)
	return err == nil && slices.ContainsFunc(q.Resolve(config, content), func(v reference.Variable) bool { return v.Err != nil })
}

// CheckTarget returns why a variable of a config cannot use a target.
func (q *Query) CheckTarget(config reference.Place, target *conclavev1.ReferencePart) error {
	only := reference.Content{References: []*conclavev1.Reference{{Parts: []*conclavev1.ReferencePart{target}}}}
	if target.SharedSet {
		only.References[0] = reference.Inclusion(reference.PlaceOf(target), 1)
		return q.Environment(config, only).Sets[0].Err
	}
	return q.Resolve(config, only)[0].Sources[1].Err
}
