package fsm

import "github.com/tidwall/btree"

// tree is the copy-on-write tree of records. It hides its generic type, and its methods are not
// inlined, because Go compiles all methods of an instantiated type again in every package that can
// reach it, which is most of this module.
type tree struct{ items any }

type itemTree = *btree.BTreeG[item]

//go:noinline
func newTree() tree {
	return tree{btree.NewBTreeGOptions(less, btree.Options{NoLocks: true, Degree: degree})}
}

//go:noinline
func (t tree) Copy() tree { return tree{t.items.(itemTree).Copy()} }

//go:noinline
func (t tree) Len() int { return t.items.(itemTree).Len() }

//go:noinline
func (t tree) Get(key item) (item, bool) { return t.items.(itemTree).Get(key) }

//go:noinline
func (t tree) Set(i item) (old item, replaced bool) { return t.items.(itemTree).Set(i) }

//go:noinline
func (t tree) Load(i item) { t.items.(itemTree).Load(i) }

//go:noinline
func (t tree) Delete(key item) (old item, found bool) { return t.items.(itemTree).Delete(key) }

//go:noinline
func (t tree) Ascend(from item, yield func(item) bool) { t.items.(itemTree).Ascend(from, yield) }

// Reallocate copies every node that the tree shares with a copy of it.
//
//go:noinline
func (t tree) Reallocate() { t.items.(itemTree).ScanMut(func(item) bool { return true }) }
