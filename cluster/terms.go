package cluster

import (
	"sort"

	"github.com/hashicorp/raft"
)

// TermEnd returns the last index of the term of an entry, and false while that term is the last one
// in the log. If the log no longer has the entry, the result is the end of the oldest term that it
// has, which is never too early.
func (n *Node) TermEnd(index uint64) (end uint64, ended bool) {
	first, err := n.store.FirstIndex()
	if err != nil {
		return 0, false
	}
	last, err := n.store.LastIndex()
	if index = max(index, first); err != nil || index >= last {
		return 0, false
	}
	readable := true
	termAt := func(index uint64) uint64 {
		var entry raft.Log
		readable = n.store.GetLog(index, &entry) == nil && readable
		return entry.Term
	}
	term := termAt(index)
	end = index + uint64(sort.Search(int(last-index), func(i int) bool { return termAt(index+uint64(i)+1) > term }))
	return end, readable && end < last
}
