package search

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"math/bits"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

const (
	day = 24 * 60 * 60
	// horizon is the number of days that a response has counts for.
	horizon = 91
)

// sortKey orders rows, and as JSON continues a search.
type sortKey struct {
	Time  int64  `json:"t,omitempty"`
	Label string `json:"l,omitempty"`
	Path  string `json:"p"`
}

func (k sortKey) compare(other sortKey) int {
	switch {
	case k.Time != other.Time:
		return cmp.Compare(k.Time, other.Time)
	case k.Label != other.Label:
		return strings.Compare(k.Label, other.Label)
	}
	return strings.Compare(k.Path, other.Path)
}

func byTime(at int64, r *row) sortKey { return sortKey{Time: cmp.Or(at, math.MaxInt64), Path: r.path} }

var orders = map[string]func(*row) sortKey{
	"path":        func(r *row) sortKey { return sortKey{Path: r.path} },
	"owner":       func(r *row) sortKey { return sortKey{Label: r.owner, Path: r.path} },
	"environment": func(r *row) sortKey { return sortKey{Label: r.environment, Path: r.path} },
	"changed":     func(r *row) sortKey { return byTime(r.changed, r) },
	"due":         func(r *row) sortKey { return byTime(r.due, r) },
	"expires":     func(r *row) sortKey { return byTime(r.expires, r) },
}

// results counts all matches, and keeps only those that can be on the page.
type results struct {
	now   time.Time
	today int64
	key   func(*row) sortKey
	limit int
	// The page lies between after and before, either of which can be nil.
	after, before *sortKey
	page          []*row

	total, unreadable uint32
	statuses          [len(rotation.Statuses)]uint32
	due, expiring     [horizon]uint32
}

func newResults(in *conclavev1.FindRequest, now time.Time) (*results, error) {
	found := &results{now: now, today: now.Unix() / day, key: orders[cmp.Or(in.Order, "path")], limit: int(min(cmp.Or(in.Limit, defaultLimit), maxLimit))}
	if found.key == nil {
		return nil, fault.New(fault.Invalid, "order must be one of %s", strings.Join(slices.Sorted(maps.Keys(orders)), ", "))
	}
	if in.After != "" {
		text, err := base64.RawURLEncoding.DecodeString(in.After)
		if err != nil || json.Unmarshal(text, &found.after) != nil {
			return nil, fault.New(fault.Invalid, "after must be the next_after of an earlier search")
		}
	}
	return found, nil
}

func (f *results) add(r *row) {
	if r.unreadable {
		f.unreadable++
		return
	}
	f.total++
	for rest := r.statuses; rest != 0; rest &= rest - 1 {
		f.statuses[bits.TrailingZeros32(rest)]++
	}
	f.count(&f.due, r.due)
	f.count(&f.expiring, r.expires)
	if key := f.key(r); f.before != nil && key.compare(*f.before) > 0 || f.after != nil && key.compare(*f.after) <= 0 {
		return
	}
	if f.page = append(f.page, r); len(f.page) > 2*f.limit {
		f.trim()
	}
}

func (f *results) count(days *[horizon]uint32, at int64) {
	if i := at/day - f.today; i >= 0 && i < horizon {
		days[i]++
	}
}

func (f *results) trim() {
	slices.SortFunc(f.page, func(a, b *row) int { return f.key(a).compare(f.key(b)) })
	if len(f.page) > f.limit {
		f.page, f.before = f.page[:f.limit], new(f.key(f.page[f.limit-1]))
	}
}

func (f *results) response() *conclavev1.FindResponse {
	out := &conclavev1.FindResponse{
		Time: timestamppb.New(f.now), Total: f.total, Statuses: map[string]uint32{}, DueByDay: f.due[:], ExpiringByDay: f.expiring[:],
	}
	if f.trim(); f.before != nil {
		text, _ := json.Marshal(f.before) // strings and numbers always encode
		out.NextAfter = new(base64.RawURLEncoding.EncodeToString(text))
	}
	for _, r := range f.page {
		out.Credentials = append(out.Credentials, r.describe())
	}
	for i, n := range f.statuses {
		if n > 0 {
			out.Statuses[rotation.Statuses[i]] = n
		}
	}
	if f.unreadable > 0 {
		out.NotCovered = []string{fmt.Sprintf("Records that cannot be read: %d. 'conclave inventory' names them.", f.unreadable)}
	}
	return out
}

func (r *row) describe() *conclavev1.FoundCredential {
	stamp := func(at int64) *timestamppb.Timestamp { return inventory.Stamp(engine.UnixTime(at)) }
	c := &conclavev1.FoundCredential{
		Path: r.path, Kind: r.kind, Class: r.class, Owner: r.owner, Environment: r.environment, Names: r.names, Parent: r.parent,
		Changed: stamp(r.changed), Due: stamp(r.due), Expires: stamp(r.expires), Exception: r.exception,
	}
	for i, status := range rotation.Statuses {
		if r.statuses&(1<<i) != 0 {
			c.Statuses = append(c.Statuses, status)
		}
	}
	return c
}
