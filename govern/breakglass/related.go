package breakglass

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/fingerprint"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// A related target is a source or copy of a selected secret. The order marks it, but no approver
// has agreed to rotate it. See docs/internals/design/secrets.md#leaks.

// copySearchTime bounds how long the search for copies delays the work of an order.
const copySearchTime = 5 * time.Second

func isRelated(t *target) bool { return len(t.Fields) > 0 }

// comparedFor returns the IDs of the namespaces in which the caller may learn of equal values.
func (f *search) comparedFor(caller *access.Caller) (ids []string) {
	for _, in := range f.spaces {
		if f.scope.Covers(in.View) && caller.May(policy.Sudo, path.Join(in.path, "sys/findings"), f.now) {
			ids = append(ids, in.Namespace())
		}
	}
	return ids
}

// relatedSearch is the search for related targets in one namespace.
type relatedSearch struct {
	*search
	in    *space
	query *variables.Query
	// secrets are the targets before the search, and known has all of them by their records.
	secrets []*target
	known   map[string]*target
	// valuesIn has the credentials of the secrets that have an owner.
	valuesIn map[reference.Scope][][]byte
}

// relatedSearches returns none for an order that rotates nothing, or everything.
func (f *search) relatedSearches() (all []*relatedSearch) {
	if !f.has(order.Rotate) || f.scope.Whole() || f.scope.Node != "" {
		return nil
	}
	byID := map[string]*relatedSearch{}
	for _, t := range f.targets {
		in, s := f.spaceOf(t.Namespace), byID[t.Namespace]
		if in == nil || !isSecret(t) {
			continue
		}
		if s == nil {
			s = &relatedSearch{search: f, in: in, query: f.Variables.Exempt(in.Begin(false), f.now, guard.Orders), known: map[string]*target{}}
			byID[t.Namespace], all = s, append(all, s)
		}
		s.secrets, s.known[t.Record] = append(s.secrets, t), t
	}
	return all
}

// findRelated reports its failures as exclusions, because they must not stop an order.
func (f *search) findRelated(ctx context.Context, compared []string) {
	ctx, cancel := context.WithTimeout(ctx, copySearchTime)
	defer cancel()
	var searched []*relatedSearch
	for _, s := range f.relatedSearches() {
		var values [][]byte
		s.valuesIn = map[reference.Scope][][]byte{}
		for _, t := range s.secrets {
			more, err := s.trace(t)
			if x := s.in.Index(t.Record); x != nil && x.Owner != "" && len(more) > 0 {
				scope := reference.Scope{Owner: x.Owner, Environment: x.Environment}
				s.valuesIn[scope] = append(s.valuesIn[scope], more...)
			}
			earlier, failure := s.earlierValues(t)
			values = append(append(values, more...), earlier...)
			if err = cmp.Or(err, failure); err != nil {
				f.omit(whyUnreadable, s.in, t.Shown.Kind, t.Shown.Id, fault.From(err).Msg)
			}
		}
		if len(values) > 0 && !slices.Contains(compared, s.in.Namespace()) {
			f.omit(whySameValue, s.in, "namespace", s.in.path, "not searched: that requires the sudo capability on sys/findings")
			continue
		}
		s.addMatches(s.query.Copies(ctx, values))
		searched = append(searched, s)
	}
	for _, s := range searched { // in the time that is left
		f.earlier = append(f.earlier, s.findEarlier(ctx)...)
	}
	for _, in := range f.spaces {
		if err := f.findCaches(in); err != nil {
			f.omit(whyUnreadable, in, kindCache, "", fault.From(err).Msg)
		}
	}
}

// trace adds the sources of a target, and returns the credentials that it gives away.
func (s *relatedSearch) trace(t *target) (values [][]byte, err error) {
	prefix, name := splitRecord(t.Record)
	fields, err := s.query.FieldsOf(s.Mounts.ByPrefix(s.in.View, prefix), name)
	for _, f := range fields {
		values = append(values, worthSearching(f.Name, f.Secret, len(f.Public) > 0)...)
	}
	if err != nil || !slices.ContainsFunc(fields, func(f engine.Field) bool { return f.Reference != nil }) {
		return values, err
	}
	item, err := s.Inventory.FindKey(s.query.Tx, s.now, t.Record)
	if item == nil || err != nil {
		return values, err
	}
	received, err := s.query.ReceivedFrom(item)
	listed := map[reference.Place]bool{}
	for _, v := range received {
		for _, source := range v.Sources {
			if source.Err != nil {
				s.omit(whySameValue, s.in, kindSecret, source.Place.String(), "a source of "+t.Shown.Id+" that cannot be resolved")
			} else if source.Issued() && !listed[source.Place] {
				listed[source.Place] = true
				s.omit(whySameValue, s.in, kindSecret, source.Place.String(), "a role that issues credentials to the programs of "+t.Shown.Id+"; selecting the variables does not revoke them")
			}
		}
		for _, source := range variables.Exposed(v) {
			if source.Place == variables.PlaceOf(item) {
				continue
			}
			other, err := s.query.ItemAt(source.Place)
			if err != nil {
				return values, err
			}
			values = append(values, source.Credentials...)
			s.addRelated(other, "a source of "+t.Shown.Id, source.Field)
		}
	}
	return values, err
}

// earlierValues returns the credentials that a selected caller may have read in a target before
// they were replaced there. A copy elsewhere can still be current.
func (s *relatedSearch) earlierValues(t *target) (values [][]byte, err error) {
	if !s.read[s.in.Key(t.Record)] {
		return nil, nil
	}
	prefix, name := splitRecord(t.Record)
	fields, err := s.query.FieldsOfAllVersions(s.Mounts.ByPrefix(s.in.View, prefix), name)
	for _, f := range fields {
		values = append(values, worthSearching(f.Name, f.Secret, len(f.Public) > 0)...)
	}
	slices.SortFunc(values, bytes.Compare)
	return slices.CompactFunc(values, bytes.Equal), err
}

// worthSearching omits the values that unrelated secrets share, such as a URL or a region.
func worthSearching(field string, values [][]byte, embedded bool) [][]byte {
	return slices.DeleteFunc(slices.Clone(values), func(value []byte) bool {
		found, recognized := reference.Classify(strings.TrimSuffix(field, "_FILE"), value, "") // the contents of a file variable
		return len(found) == 0 || !recognized && !embedded && field != "" && !fingerprint.IsUnguessable(value)
	})
}

func (s *relatedSearch) addMatches(found []variables.Copy, err error) {
	for _, c := range found {
		if !c.Guessable {
			s.addRelated(c.Item, "a copy of a leaked value", c.Field)
		}
	}
	for _, c := range slices.CompactFunc(found, func(a, b variables.Copy) bool { return a.Item == b.Item }) {
		if s.known[c.Item.Key] == nil {
			s.omit(whySameValue, s.in, kindOf(c.Item), c.Item.Path, "the value is short, and can be equal by chance")
		}
	}
	if err != nil {
		s.omit(whySameValue, s.in, "namespace", s.in.path, "the search for copies is incomplete: "+fault.From(err).Msg)
	}
}

func (s *relatedSearch) addRelated(item *inventory.Item, relation string, fields ...string) {
	if t := s.known[item.Key]; t != nil {
		if isRelated(t) {
			t.Fields = access.Sorted(append(t.Fields, fields...))
		}
		return
	}
	s.readmit(s.in, item)
	t, selector := s.addItem(s.in, item), "path="+item.Path
	if s.in.path != "" {
		selector = "namespace=" + s.in.path + " " + selector
	}
	s.known[item.Key], t.Fields = t, fields
	t.Shown.Detail = fmt.Sprintf("%s; %s, or select %s", relation, onlyMarked, selector)
	copied, err := copyTargets(s.in.View, t)
	for _, c := range copied {
		if synced, _ := s.Inventory.FindKey(s.query.Tx, s.now, c.Record); synced != nil && !s.has(order.Lock, order.Seal) { // see findRest
			s.readmit(s.in, synced)
		}
	}
	if s.targets = append(s.targets, copied...); err != nil {
		s.omit(whyUnreadable, s.in, kindCopy, item.Path, fault.From(err).Msg)
	}
}

// findSpread returns the secrets that have received a marked value since the order began. The
// values may be gone from the targets, so it compares with their marks.
func (s *Store) findSpread(ctx context.Context, seen *entry, known []*target) (found []*target, complete bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, copySearchTime)
	defer cancel()
	err = s.look(seen.said.Id, func(e *entry) error {
		f, err := s.newSearch(e.tx.View, inquiry{scope: e.Scope, actions: e.said.Actions})
		if err != nil {
			return err
		}
		f.targets = slices.Clone(known)
		for _, r := range f.relatedSearches() {
			for record := range r.in.Scan(state.CompromisedPrefix, "") {
				item, _ := s.Inventory.FindKey(r.query.Tx, e.now, strings.TrimPrefix(record, state.CompromisedPrefix)) // the search reports damage
				if item != nil && !item.Deleted && len(item.Leaked) > 0 && item.Compromised.By == e.marker() {
					r.addRelated(item, "a copy of a leaked value", item.Leaked...)
				}
			}
			if slices.Contains(e.Compared, r.in.Namespace()) {
				r.addMatches(r.searchMarked(ctx))
			}
		}
		found, complete = f.targets[len(known):], f.excluded[whySameValue] == nil
		return nil
	})
	return found, complete, err
}

func (s *relatedSearch) searchMarked(ctx context.Context) ([]variables.Copy, error) {
	var marks []inventory.MarkedValues
	for _, t := range s.secrets {
		m, err := inventory.MarkedValuesOf(s.query.Tx, t.Record)
		if err != nil {
			return nil, err
		}
		marks = append(marks, m)
	}
	found, err := s.query.Search(ctx, func(value []byte) bool {
		return inventory.IsDistinctive(value) && slices.ContainsFunc(marks, func(m inventory.MarkedValues) bool { return m.Has(value) })
	})
	return slices.DeleteFunc(found, func(c variables.Copy) bool { return len(worthSearching(c.Field, c.Values, false)) == 0 }), err
}
