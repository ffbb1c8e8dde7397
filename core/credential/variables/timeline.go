package variables

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// timeline is what one secret has stored, in which versions, and who got those. WhoHad and HadBy
// read it in opposite directions, so they cannot disagree. See
// docs/internals/design/secrets.md#who-had-a-value.
type timeline struct {
	secretAt
	history readers.History
	// retained is empty for a secret without versions.
	retained []*conclavev1.Version
	// spans are those of the change log. Only a set of variables has them before openValues.
	spans  []engine.VariableSpan
	values []*storedValue
	// unopened are the versions that are gone, or that the caller cannot read.
	unopened readers.Versions
	// item is set for a secret without versions.
	item *inventory.Item
}

// secretAt is a secret by its name in the inventory.
type secretAt struct {
	mountPath string
	mount     *mount.Mount
	name      string
}

func (s secretAt) String() string    { return s.mountPath + "/" + s.name }
func (s secretAt) record() string    { return s.mount.Prefix + s.name }
func (s secretAt) hasVersions() bool { return s.mount.Engine.Type == "kv" }

// place is where the secret is read.
func (s secretAt) place() (reference.Place, bool) { return PlaceIn(s.mountPath, s.mount, s.name) }

// storedValue is one value of a field.
type storedValue struct {
	engine.Field
	versions  readers.Versions
	writers   []readers.Holder
	isCurrent bool
	// made is when the value first appeared.
	made time.Time
}

func (q *Query) callAbout(s secretAt) *engine.Call {
	call := s.mount.Call(q.Tx.View.Begin(false), q.Now)
	call.Path = s.name
	return call
}

func (q *Query) isVariables(s secretAt) bool {
	return s.hasVersions() && q.Tx.View.Index(s.record()).Class == int32(conclavev1.Class_CLASS_VARIABLES)
}

// timelineOf compares no value, and authorizes nothing.
func (q *Query) timelineOf(s secretAt) (t *timeline, err error) {
	t = &timeline{secretAt: s}
	if t.history, err = q.Readers.History(q.Tx.View, s.record()); err != nil {
		return nil, err
	}
	if !s.hasVersions() {
		t.item, err = q.Inventory.FindKey(q.Tx.View.Begin(false), q.Now, s.record())
		return t, err
	}
	if t.retained, err = q.Versions(reference.Place{Mount: s.mountPath, Path: s.name}); err == nil && q.isVariables(s) {
		t.spans, err = s.mount.Engine.Credentials.Values.VariableSpans(q.callAbout(s))
	}
	return t, err
}

func (t *timeline) newest() uint32 {
	if len(t.retained) == 0 {
		return 0
	}
	return t.retained[len(t.retained)-1].Version
}

// openable returns the versions whose values the caller may compare. A comparison confirms a guess,
// so a deleted version needs the permission to change the secret.
func (q *Query) openable(s secretAt, retained []*conclavev1.Version) (all []*conclavev1.Version) {
	p, _ := s.place()
	if !q.maySearch(p) {
		return nil
	}
	mayChange := sync.OnceValue(func() bool { return q.May(policy.Update, p.APIPath()) })
	for _, v := range retained {
		isDeleted := v.Deleted != nil && !v.Deleted.AsTime().After(q.Now)
		if !v.Destroyed && (!isDeleted || mayChange()) {
			all = append(all, v)
		}
	}
	return all
}

func withoutVersions(newest uint32, opened []*conclavev1.Version) readers.Versions {
	rest := readers.Between(1, newest, readers.Certain)
	for _, v := range opened {
		rest = rest.Without(only(v.Version))
	}
	return rest
}

func only(version uint32) readers.Versions { return readers.Between(version, version, readers.Certain) }

// openValues adds the values that the caller can read.
func (q *Query) openValues(t *timeline) error {
	if !t.hasVersions() {
		return q.openUnversioned(t)
	}
	type identity struct{ field, text string }
	known, opened := map[identity]*storedValue{}, q.openable(t.secretAt, t.retained)
	t.unopened = withoutVersions(t.newest(), opened)
	for _, v := range opened {
		fields, err := guard.Bookkeeping.Readers(t.mount.Engine.Credentials).FieldsAt(q.callAbout(t.secretAt), v.Version)
		if err != nil {
			return err
		}
		for _, f := range fields {
			id := identity{f.Name, textOf(f)}
			if known[id] == nil {
				known[id] = &storedValue{Field: f, made: v.Created.AsTime()}
				t.values = append(t.values, known[id])
			}
			x := known[id]
			x.versions, x.isCurrent = x.versions.Union(only(v.Version)), v.Version == t.newest()
			if f.Name == "" && v.CreatedBy != "" { // raw bytes have no change log
				x.writers = append(x.writers, q.holderOf(engine.VariableWriter{Name: v.CreatedBy}, v.Created.AsTime(), readers.Certain))
			}
		}
	}
	return q.applySpans(t)
}

// textOf is equal for equal values of a field.
func textOf(f engine.Field) string {
	if f.Reference != nil {
		return "$" + reference.Text(f.Reference)
	}
	return fmt.Sprintf("%q %q", f.Secret, f.Public)
}

func (q *Query) holderOf(w engine.VariableWriter, at time.Time, c readers.Certainty) readers.Holder {
	return readers.Holder{Reader: readers.WriterOf(w, q.Tx.View.Namespace(), at), Certainty: c}
}

func (q *Query) openUnversioned(t *timeline) error {
	if p, readable := t.place(); !readable || t.item == nil || q.MayRead(p) != nil {
		return nil
	}
	fields, err := q.FieldsOf(t.mount, t.name)
	for _, f := range fields {
		t.values = append(t.values, &storedValue{Field: f, isCurrent: true, made: t.item.Made})
	}
	return err
}

// applySpans adds what the change log knows: the writers, and the values of unopened versions.
func (q *Query) applySpans(t *timeline) (err error) {
	if !q.isVariables(t.secretAt) && len(t.values) > 0 {
		if t.spans, err = t.mount.Engine.Credentials.Values.VariableSpans(q.callAbout(t.secretAt)); err != nil {
			return err
		}
	}
	type opened struct {
		value    *storedValue
		versions readers.Versions
	}
	byField := map[string][]opened{}
	for _, x := range t.values {
		byField[x.Name] = append(byField[x.Name], opened{x, x.versions})
	}
	for _, s := range t.spans {
		all := readers.Between(s.First, s.Last, readers.Certain)
		i := slices.IndexFunc(byField[s.Name], func(o opened) bool { return len(o.versions.Intersection(all)) > 0 })
		if i >= 0 {
			q.applySpan(t, byField[s.Name][i].value, s)
		}
	}
	changed, err := q.changeTimes(t)
	for _, x := range t.values {
		if made := changed[x.Name]; x.isCurrent && made != nil && made.AsTime().Before(x.made) { // it has returned after it left the log
			x.made, x.versions = made.AsTime(), x.versions.Union(t.unopened.AtMost(readers.Possible))
		}
		if x.Name == "" { // raw bytes can have been in any version
			x.versions = x.versions.Union(t.unopened.Intersection(readers.Between(1, x.versions[len(x.versions)-1].Last, readers.Possible)))
		}
		if x.versions.At(1) != readers.No { // a move can have left earlier versions behind
			x.versions = x.versions.Union(readers.Between(0, 0, readers.Possible))
		}
	}
	return err
}

// changeTimes returns when the newest version's fields got their values, as far as that is
// recorded.
func (q *Query) changeTimes(t *timeline) (map[string]*timestamppb.Timestamp, error) {
	changed := map[string]*timestamppb.Timestamp{}
	if len(t.unopened) == 0 || len(t.spans) == 0 {
		return changed, nil
	}
	all, err := t.mount.Engine.Credentials.Values.Variables(q.callAbout(t.secretAt))
	for _, info := range all {
		changed[info.Name] = info.Changed
	}
	if fault.Is(err, fault.NotFound) { // the newest version is deleted
		return changed, nil
	}
	return changed, err
}

func (q *Query) applySpan(t *timeline, x *storedValue, s engine.VariableSpan) {
	during, author := readers.Possible, readers.Possible
	if s.IsLogged {
		during = readers.Certain
	}
	if s.IsChange {
		author = readers.Certain
	}
	known := readers.Between(s.First, s.Last, during).Union(readers.Between(s.Origin, s.First-1, readers.Possible))
	x.versions = x.versions.Union(known.Intersection(t.unopened))
	if s.Made.Before(x.made) {
		x.made = s.Made
	}
	for _, w := range s.Writers {
		x.writers = append(x.writers, q.holderOf(w, s.Written, author))
	}
}

// hasReceived says whether a reader of the secret got one of its values.
func (t *timeline) hasReceived(r readers.Reader, x *storedValue) readers.Certainty {
	isInReference := x.Reference != nil && len(x.Secret) > 0
	switch {
	case !t.hasVersions() && t.mount.IsKV(): // a write can keep fields
		return max(r.ReceivedSince(x.made), readers.Possible)
	case !t.hasVersions():
		return r.ReceivedSince(x.made)
	case inject.Off("received-ranges"):
		return x.versions.At(r.Version)
	case isInReference && r.Instance == "": // before 0.8.0, the Vault API returned no references
		return r.Received.Intersection(x.versions).AtMost(readers.Possible).Highest()
	}
	return r.Received.Intersection(x.versions).Highest()
}

// holders returns the readers and writers of a value, among some readers of its secret.
func (t *timeline) holders(x *storedValue, among []readers.Reader) []readers.Holder {
	all := slices.Clone(x.writers)
	for _, r := range among {
		if c := t.hasReceived(r, x); c != readers.No {
			all = append(all, readers.Holder{Reader: r, Certainty: c})
		}
	}
	return all
}

// secrets yields the secrets of the namespace whose readers are recorded, in order.
func (q *Query) secrets() (iter.Seq[secretAt], error) {
	v := q.Tx.View
	table, err := q.Mounts.Table(v)
	if err != nil {
		return nil, err
	}
	return func(yield func(secretAt) bool) {
		for _, at := range slices.Sorted(maps.Keys(table.ByPath)) {
			m := table.ByPath[at]
			if !m.Secrets() {
				continue
			}
			for _, name := range q.namesIn(m) {
				if v.Index(m.Prefix+name) != nil && !yield(secretAt{at, m, name}) {
					return
				}
			}
		}
	}, nil
}

// namesIn returns the secrets that record their writers, or else those that have readers.
func (q *Query) namesIn(m *mount.Mount) (names []string) {
	if m.Engine.Type == "kv" {
		return slices.Collect(m.Engine.Credentials.Scan(q.Tx.View.Begin(false).Below(m.Prefix), ""))
	}
	for record := range q.Tx.View.Scan(readers.Prefix+m.Prefix, "") {
		names = append(names, record[len(readers.Prefix+m.Prefix):])
	}
	return names
}

// serviceDirectory returns OWNER/NAME of a path in a KV mount.
func serviceDirectory(path string) string {
	parts := strings.SplitN(path, "/", 3)
	return strings.Join(parts[:min(len(parts), 2)], "/")
}
