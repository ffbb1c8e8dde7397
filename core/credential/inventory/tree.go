package inventory

import (
	"iter"
	"slices"
	"sort"
	"sync"
)

const (
	leafSize, fanout = 64, 32
	// rowsPerGroup bounds the memory of summaries: a node whose groups would be smaller on average
	// has none.
	rowsPerGroup = 8
)

// node is part of an immutable B+ tree of rows, sorted by name. Only a root can be empty.
type node struct {
	rows     []Row
	children []*node

	count int
	last  string
	// from and until are the latest and the earliest of the rows.
	from  uint32
	until int64

	// These are computed on first use, so that writes do not pay for them.
	summarized, filtered sync.Once
	filter               *trigrams
	summary              []Group
}

func newLeaf(rows []Row) *node {
	n := &node{rows: rows, count: len(rows), until: Never}
	for i := range rows {
		n.last, n.from, n.until = rows[i].Name, max(n.from, rows[i].from), min(n.until, rows[i].until)
	}
	return n
}

func newBranch(children []*node) *node {
	n := &node{children: children, until: Never}
	for _, c := range children {
		n.count, n.last, n.from, n.until = n.count+c.count, c.last, max(n.from, c.from), min(n.until, c.until)
	}
	return n
}

// divide spreads parts evenly over as few nodes as possible.
func divide[T any](parts []T, most int, newNode func([]T) *node) (nodes []*node) {
	if len(parts) > 0 && len(parts) <= most && cap(parts) <= 2*len(parts) {
		return []*node{newNode(parts)}
	}
	for left := (len(parts) + most - 1) / most; left > 0; left-- {
		size := len(parts) / left
		nodes, parts = append(nodes, newNode(slices.Clone(parts[:size]))), parts[size:]
	}
	return nodes
}

// with returns a tree with changed rows, which must be sorted and distinct. A row without traits is
// a removal. Small nodes are not merged.
func (n *node) with(changes []Row) *node {
	nodes := n.apply(changes)
	for len(nodes) > 1 {
		nodes = divide(nodes, fanout, newBranch)
	}
	if len(nodes) == 0 {
		return newLeaf(nil)
	}
	for len(nodes[0].children) == 1 {
		nodes = nodes[0].children
	}
	return nodes[0]
}

func (n *node) apply(changes []Row) []*node {
	if n.children == nil {
		rest, rows := n.rows, make([]Row, 0, len(n.rows))
		for _, c := range changes {
			i := firstAfter(rest, c.Name)
			if rows = append(rows, rest[:i]...); i > 0 && rest[i-1].Name == c.Name {
				rows = rows[:len(rows)-1]
			}
			if rest = rest[i:]; c.Traits != nil {
				rows = append(rows, c)
			}
		}
		if rows = append(rows, rest...); len(rows) > len(n.rows) && len(rows) <= leafSize {
			rows = slices.Clone(rows) // without the spare capacity
		}
		return divide(rows, leafSize, newLeaf)
	}
	children := make([]*node, 0, len(n.children))
	for i, c := range n.children {
		own := len(changes)
		if i < len(n.children)-1 {
			own = firstAfter(changes, c.last)
		}
		if own == 0 {
			children = append(children, c)
		} else {
			children, changes = append(children, c.apply(changes[:own])...), changes[own:]
		}
	}
	return divide(children, fanout, newBranch)
}

func firstAfter(rows []Row, name string) int {
	return sort.Search(len(rows), func(i int) bool { return rows[i].Name > name })
}

// clockSlack exceeds the duration of a request. A row from further in the future was assessed by a
// clock that has been corrected since.
const clockSlack = 120

func isValid(from uint32, until, now int64) bool { return int64(from) <= now+clockSlack && now < until }

// appendOutdated appends the names of the rows that are not valid at a time.
func (n *node) appendOutdated(names []string, now int64) []string {
	if isValid(n.from, n.until, now) {
		return names
	}
	for i := range n.rows {
		if r := &n.rows[i]; !isValid(r.from, r.until, now) {
			names = append(names, r.Name)
		}
	}
	for _, c := range n.children {
		names = c.appendOutdated(names, now)
	}
	return names
}

// groups returns the summary in the order of the first names, or nil if the rows are too diverse.
func (n *node) groups() []Group {
	n.summarized.Do(func() {
		var all []Group
		positions := map[*Traits]int{}
		w := walk{selects: func(*Group) Match { return All }}
		w.visit = func(g *Group) bool {
			i, known := positions[g.Traits]
			if !known {
				i, positions[g.Traits] = len(all), len(all)
				all = append(all, Group{Traits: g.Traits, First: g.First, Changed: Never, Due: Never, Expires: Never, in: n})
			}
			all[i].add(g)
			return len(all)*rowsPerGroup <= n.count
		}
		if w.parts(n) {
			n.summary = slices.Clone(all)
		}
	})
	return n.summary
}

// walk visits the selected rows in as few groups as it can, or one by one in order.
type walk struct {
	selects Selector
	visit   func(*Group) (more bool)
	// oneByOne visits only single rows, beginning behind the name after.
	oneByOne bool
	after    string

	single   Group
	selected []*Group
}

func (w *walk) whole(n *node) (more bool) {
	if n.last <= w.after {
		return true
	}
	groups := n.groups()
	if groups == nil {
		return w.parts(n)
	}
	w.selected = w.selected[:0]
	for i := range groups {
		switch match := w.selects(&groups[i]); {
		case match == None:
		case match == Some || w.oneByOne:
			return w.parts(n)
		default:
			w.selected = append(w.selected, &groups[i])
		}
	}
	return !slices.ContainsFunc(w.selected, func(g *Group) bool { return !w.visit(g) })
}

func (w *walk) parts(n *node) (more bool) {
	for i := firstAfter(n.rows, w.after); i < len(n.rows); i++ {
		if w.single.setRow(&n.rows[i]); w.selects(&w.single) == All && !w.visit(&w.single) {
			return false
		}
	}
	return !slices.ContainsFunc(n.children, func(c *node) bool { return !w.whole(c) })
}

// Table is the index of a mount at one moment. It never changes.
type Table struct {
	root    *node
	source  source
	planned bool
}

// WithPlanned returns a table that also has the paths without a value. They are no credentials, but
// policies already give access to them.
func (t *Table) WithPlanned() *Table { return &Table{t.root, t.source, true} }

func (t *Table) restrict(selects Selector) Selector {
	return func(g *Group) Match {
		if g.Traits.Planned && !t.planned {
			return None
		}
		return selects(g)
	}
}

// Rows yields the selected rows behind a name in order, each as a group of one. The selector may
// become stricter while it runs.
func (t *Table) Rows(after string, selects Selector) iter.Seq[*Group] {
	return func(yield func(*Group) bool) {
		(&walk{selects: t.restrict(selects), visit: yield, oneByOne: true, after: after}).whole(t.root)
	}
}

// Groups yields groups that together have each selected row once.
func (t *Table) Groups(selects Selector) iter.Seq[*Group] {
	return func(yield func(*Group) bool) { (&walk{selects: t.restrict(selects), visit: yield}).whole(t.root) }
}

// Tally counts the rows that have a property, and returns the first of them.
func (t *Table) Tally(has func(*Traits) bool, limit int) (count int, first []*Row) {
	selects := func(g *Group) Match { return AllIf(has(g.Traits)) }
	for g := range t.Groups(selects) {
		count += g.Count
	}
	if limit = min(limit, count); limit <= 0 {
		return count, nil
	}
	for g := range t.Rows("", selects) {
		if first = append(first, g.First); len(first) == limit {
			break
		}
	}
	return count, first
}

// Item returns the item of a row, for reports. It must not be used to change or mark the
// credential.
func (t *Table) Item(r *Row) *Item { return t.source.unpack(r) }
