package state

import "github.com/tidwall/btree"

// A View reaches its trees only through the types of this file. Go compiles all methods of an
// instantiated generic type again in every package that can reach it; with the trees in plain
// sight, that is most of the time it takes to build this module.

// itemTree is not an interface, because the paths that requests look up would escape to the heap.
// Inlining its methods would expose the generic type again.
type itemTree struct{ tree any }

type itemMap = *btree.Map[string, *item]

//go:noinline
func (t itemTree) Len() int { return t.tree.(itemMap).Len() }

//go:noinline
func (t itemTree) Get(whole string) (*item, bool) { return t.tree.(itemMap).Get(whole) }

//go:noinline
func (t itemTree) GetAt(i int) (string, *item, bool) { return t.tree.(itemMap).GetAt(i) }

//go:noinline
func (t itemTree) Ascend(from string, yield func(string, *item) bool) {
	t.tree.(itemMap).Ascend(from, yield)
}

// sortedMap reads a btree.Map.
type sortedMap[V any] interface {
	Get(key string) (V, bool)
	Ascend(from string, yield func(string, V) bool)
}

// sortedSet reads a btree.BTreeG.
type sortedSet[T any] interface {
	Len() int
	Ascend(from T, yield func(T) bool)
}

// expiryView reads a copy of expiry.
type expiryView struct {
	due     sortedSet[expiring]
	held    sortedSet[Holding]
	going   sortedSet[expiring]
	ended   sortedMap[struct{}]
	stirred uint64
}

// marksView reads a copy of marks.
type marksView interface{ of(namespace string) Marks }
