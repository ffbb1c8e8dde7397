package search

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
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

// horizon is the number of days that a response has counts for.
const horizon = 91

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

// orders return the key of a row without its path, or a lower bound for the rows of a group.
var orders = map[string]func(*inventory.Group) sortKey{
	"path":        func(*inventory.Group) sortKey { return sortKey{} },
	"owner":       func(g *inventory.Group) sortKey { return sortKey{Label: g.Traits.Owner} },
	"environment": func(g *inventory.Group) sortKey { return sortKey{Label: g.Traits.Environment} },
	"changed":     func(g *inventory.Group) sortKey { return sortKey{Time: g.Changed} },
	"due":         func(g *inventory.Group) sortKey { return sortKey{Time: g.Due} },
	"expires":     func(g *inventory.Group) sortKey { return sortKey{Time: g.Expires} },
}

// match is a row that can be on the page.
type match struct {
	key    sortKey
	table  *inventory.Table
	row    *inventory.Row
	listed bool
}

// results counts all matches, and keeps only those that can be on the page.
type results struct {
	now   time.Time
	today int32
	key   func(*inventory.Group) sortKey
	limit int
	// The page lies between after and before, either of which can be nil.
	after, before *sortKey
	page          []match

	total, unreadable uint32
	statuses          [len(rotation.Statuses)]uint32
	due, expiring     [horizon]uint32
}

func newResults(in *conclavev1.FindRequest, now time.Time) (*results, error) {
	found := &results{now: now, today: inventory.DayOf(now.Unix()), key: orders[cmp.Or(in.Order, "path")], limit: int(min(cmp.Or(in.Limit, defaultLimit), maxLimit))}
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

// collect counts the matches by groups, and then visits only the rows that can be on the page.
func (f *results) collect(m *mountSearch) {
	before := f.total
	for g := range m.Groups(m.selects) {
		f.count(g, m.isListed(g))
	}
	if f.total == before {
		return
	}
	onPage := func(g *inventory.Group) inventory.Match {
		if f.isOffPage(m.start, g) {
			return inventory.None
		}
		return m.selects(g)
	}
	for g := range m.Rows("", onPage) {
		found := match{f.key(g), m.Table, g.First, m.isListed(g)}
		if found.listed { // the order must not reveal its times
			found.key = f.key(&inventory.Group{Traits: g.Traits, Changed: inventory.Never, Due: inventory.Never, Expires: inventory.Never})
		}
		found.key.Path = m.start + g.First.Name
		if g.Traits.Unassessed && !found.listed || f.after != nil && found.key.compare(*f.after) <= 0 {
			continue
		}
		if f.page = append(f.page, found); len(f.page) > 2*f.limit {
			f.trim()
		}
	}
}

func (f *results) isOffPage(start string, g *inventory.Group) bool {
	lowest := f.key(g)
	if highest := lowest; f.after != nil && lowest.Time == 0 { // groups have no upper bound for times
		if highest.Path = start + g.Last.Name; highest.compare(*f.after) <= 0 {
			return true
		}
	}
	lowest.Path = start + g.First.Name
	return f.before != nil && lowest.compare(*f.before) > 0
}

func (f *results) count(g *inventory.Group, listed bool) {
	n := uint32(g.Count)
	if g.Traits.Unassessed && !listed {
		f.unreadable += n
		return
	}
	if f.total += n; listed {
		return
	}
	for rest := g.Traits.Statuses; rest != 0; rest &= rest - 1 {
		f.statuses[bits.TrailingZeros32(rest)] += n
	}
	f.countDays(&f.due, g.DueDays)
	f.countDays(&f.expiring, g.ExpiryDays)
}

func (f *results) countDays(sums *[horizon]uint32, days []inventory.DayCount) {
	for _, d := range days {
		if i := d.Day - f.today; i >= 0 && i < horizon {
			sums[i] += uint32(d.Count)
		}
	}
}

func (f *results) trim() {
	slices.SortFunc(f.page, func(a, b match) int { return a.key.compare(b.key) })
	if len(f.page) > f.limit {
		f.page, f.before = f.page[:f.limit], new(f.page[f.limit-1].key)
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

func (m match) describe() *conclavev1.FoundCredential {
	item := m.table.Item(m.row)
	c := &conclavev1.FoundCredential{
		Path: item.Path, Kind: item.Kind, Class: item.Values()[0], Owner: item.Owner, Environment: item.Environment, Parent: item.ParentPath(),
	}
	if m.listed {
		return c
	}
	stamp := func(at time.Time) *timestamppb.Timestamp { return inventory.Stamp(engine.UnixTime(at.Unix())) }
	c.Names, c.Exception, c.Changed, c.Due, c.Expires = item.Names, m.row.Exception(), stamp(item.Oldest), stamp(m.row.Due()), stamp(item.Expires)
	for i, status := range rotation.Statuses {
		if m.row.Traits.Statuses&(1<<i) != 0 {
			c.Statuses = append(c.Statuses, status)
		}
	}
	return c
}
