package inventory

import (
	"cmp"
	"math"
	"reflect"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// Row is the compact form of an item in the index. It never changes, and holds nothing that is
// derived from a value, such as Entry.Identity or the names of fields.
type Row struct {
	Name   string
	Traits *Traits
	// details is nil for most secrets.
	details *details

	// These are Unix milliseconds.
	made, oldest, due int64
	// The row was assessed at from, and is outdated at until. Both are Unix seconds.
	until int64
	from  uint32

	version    uint32
	generation uint64
}

// Traits are the properties that many rows have in common, and share in memory.
type Traits struct {
	// Entry lacks the times and the other fields that Row has.
	engine.Entry
	Own, Exact engine.Labels
	Status
	// Marked says that the value is compromised. Unreadable says that its record is damaged, so
	// that only the labels are known. Unassessed says that Status is unknown.
	Marked, Unreadable, Unassessed bool
	// Planned says that a KV path has metadata but never had a value. See Table.WithPlanned.
	Planned bool
	// Named says that the rows have Names.
	Named bool
}

type details struct {
	starts, scheduled time.Time
	expires           int64
	holder            string
	names             []string
	mark              *conclavev1.CompromiseMark
	exception         *conclavev1.RotationException
}

// Names returns those in a certificate.
func (r *Row) Names() []string {
	if r.details == nil {
		return nil
	}
	return r.details.names
}

// Exception returns that of the row's Assessment.
func (r *Row) Exception() *conclavev1.RotationException {
	if r.details == nil {
		return nil
	}
	return r.details.exception
}

func (r *Row) expires() int64 {
	if r.details == nil {
		return Never
	}
	return r.details.expires
}

// assessedAt saturates, so that a row from a clock beyond 2106 is outdated by its correction too.
func assessedAt(now time.Time) uint32 { return uint32(min(max(now.Unix(), 0), math.MaxUint32)) }

// Due returns that of the row's Assessment.
func (r *Row) Due() time.Time { return timeOf(r.due) }

// Never sorts after all times. It stands for a missing one in rows and groups.
const Never = math.MaxInt64

func millis(t time.Time) int64 {
	if t.IsZero() {
		return Never
	}
	return t.UnixMilli()
}

func timeOf(millis int64) time.Time {
	if millis == Never {
		return time.Time{}
	}
	return time.UnixMilli(millis)
}

// pack divides an item into a row and its traits, which the caller completes and attaches.
func pack(item *Item, a Assessment) (Row, Traits) {
	e := item.Entry
	r := Row{
		Name: item.Name, made: millis(e.Made), oldest: millis(e.Oldest), due: millis(a.Due),
		generation: e.Generation, version: e.Version,
	}
	if !e.Starts.IsZero() || !e.Scheduled.IsZero() || !e.Expires.IsZero() || e.Holder != "" || e.Names != nil || item.Compromised != nil || a.Exception != nil {
		r.details = &details{e.Starts, e.Scheduled, millis(e.Expires), e.Holder, e.Names, item.Compromised, a.Exception}
	}
	var none time.Time
	e.Made, e.Oldest, e.Starts, e.Expires, e.Scheduled = none, none, none, none, none
	e.Generation, e.Version, e.Identity, e.Holder, e.Names = 0, 0, nil, "", nil
	return r, Traits{Entry: e, Own: item.Own, Exact: item.Exact, Status: a.Status, Marked: item.Compromised != nil, Named: len(item.Names) > 0}
}

// unpack is the inverse of pack.
func (src source) unpack(r *Row) *Item {
	t := r.Traits
	item := &Item{
		Entry: t.Entry, Own: t.Own, Exact: t.Exact,
		Path: src.path + "/" + r.Name, Name: r.Name, Mount: src.mount, Key: src.prefix() + cmp.Or(t.Record, r.Name), source: src, fromIndex: true,
	}
	item.Made, item.Oldest, item.Expires = timeOf(r.made), timeOf(r.oldest), timeOf(r.expires())
	item.Generation, item.Version = r.generation, r.version
	if d := r.details; d != nil {
		item.Starts, item.Scheduled, item.Holder, item.Names, item.Compromised = d.starts, d.scheduled, d.holder, d.names, d.mark
	}
	return item
}

// traitSet interns traits. Equal traits at different addresses cost only memory and time.
type traitSet map[traitKey][]*Traits

// traitKey has the fields with many possible values.
type traitKey struct {
	engine.Labels
	Status
	parent, failure, warning string
	recheck                  int64
}

func (set traitSet) intern(t *Traits) *Traits {
	key := traitKey{t.Labels, t.Status, t.Parent, t.Failure, t.Warning, millis(t.Recheck)}
	for _, known := range set[key] {
		if reflect.DeepEqual(known, t) {
			return known
		}
	}
	known := new(*t)
	set[key] = append(set[key], known)
	return known
}
