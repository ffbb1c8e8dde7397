package inventory

import (
	"cmp"
	"slices"
	"sort"
	"strings"
)

// Group summarizes rows that have the same traits. Other rows can lie between them. It must not be
// changed, or kept after the call that it was passed to.
type Group struct {
	Traits      *Traits
	First, Last *Row
	Count       int
	// Changed, Due and Expires are the earliest such times in Unix seconds, or Never.
	Changed, Due, Expires int64
	// DueDays and ExpiryDays are sorted by day.
	DueDays, ExpiryDays []DayCount
	// in is the node whose summary has the group, if any.
	in *node
}

// DayCount counts the rows with a time on one day since 1970, in UTC.
type DayCount struct{ Day, Count int32 }

// DayOf returns the day of a time in Unix seconds.
func DayOf(seconds int64) int32 { return int32(seconds / (24 * 60 * 60)) }

// Prefix returns the text that all names of the group begin with.
func (g *Group) Prefix() string {
	a, b, n := g.First.Name, g.Last.Name, 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return a[:n]
}

// Match says which rows of a group a condition holds for. The min of two matches is their
// conjunction, and the max their disjunction.
type Match uint8

// Some means that the group's summary cannot tell. It is not valid for a single row.
const (
	None Match = iota
	Some
	All
)

// AllIf is for conditions that are the same for all rows of a group.
func AllIf(holds bool) Match {
	if holds {
		return All
	}
	return None
}

// Selector is a condition on rows.
type Selector func(*Group) Match

// Below selects the paths with a prefix. Start is the path of the group's mount, with a slash.
func (g *Group) Below(start, prefix string) Match {
	prefix, inside := strings.CutPrefix(prefix, start)
	switch first := strings.HasPrefix(g.First.Name, prefix); {
	case !inside:
		return AllIf(strings.HasPrefix(start, prefix))
	case first && strings.HasPrefix(g.Last.Name, prefix):
		return All
	case g.Last.Name < prefix, !first && g.First.Name > prefix:
		return None
	}
	return Some
}

// Each is for conditions that must be tested for each row.
func (g *Group) Each(test func(*Row) bool) Match {
	if g.Count > 1 {
		return Some
	}
	return AllIf(test(g.First))
}

// setRow makes g the group of one row, and reuses its slices.
func (g *Group) setRow(r *Row) {
	g.Traits, g.First, g.Last, g.Count = r.Traits, r, r, 1
	g.Changed, g.Due, g.Expires = secondsOf(r.oldest), secondsOf(r.due), secondsOf(r.expires())
	g.DueDays, g.ExpiryDays = appendDay(g.DueDays[:0], g.Due), appendDay(g.ExpiryDays[:0], g.Expires)
}

// secondsOf never returns 0, which records use for an unknown time.
func secondsOf(millis int64) int64 {
	if millis == Never || millis/1000 == 0 {
		return Never
	}
	return millis / 1000
}

func appendDay(days []DayCount, seconds int64) []DayCount {
	if seconds == Never {
		return days
	}
	return append(days, DayCount{DayOf(seconds), 1})
}

// add includes a group whose names follow those of g.
func (g *Group) add(later *Group) {
	g.Last, g.Count = later.Last, g.Count+later.Count
	g.Changed, g.Due, g.Expires = min(g.Changed, later.Changed), min(g.Due, later.Due), min(g.Expires, later.Expires)
	g.DueDays, g.ExpiryDays = addDays(g.DueDays, later.DueDays), addDays(g.ExpiryDays, later.ExpiryDays)
}

func addDays(sum, more []DayCount) []DayCount {
	for _, d := range more {
		if i, known := slices.BinarySearchFunc(sum, d.Day, func(x DayCount, day int32) int { return cmp.Compare(x.Day, day) }); known {
			sum[i].Count += d.Count
		} else {
			sum = slices.Insert(sum, i, d)
		}
	}
	return sum
}

// Region is a run of names that no rule distinguishes, so that one decision holds for all of them.
type Region struct {
	// Distinguishes reports whether names with a prefix can be treated differently. If it is false,
	// it must be false for all longer prefixes.
	Distinguishes func(prefix string) bool

	prefix string
	known  bool
}

// Enter finds the largest region around the first name of a group. It reports whether that is
// another region than before, and whether it includes the whole group.
func (r *Region) Enter(g *Group) (moved, whole bool) {
	if name := g.First.Name; !r.has(name) {
		n := sort.Search(len(name)+1, func(n int) bool { return !r.Distinguishes(name[:n]) })
		r.prefix, r.known, moved = name[:min(n, len(name))], n <= len(name), true
	}
	return moved, g.Count == 1 || r.has(g.Last.Name)
}

// Key identifies the region that was entered last.
func (r *Region) Key() string { return r.prefix }

func (r *Region) has(name string) bool { return r.known && strings.HasPrefix(name, r.prefix) }
