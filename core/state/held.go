package state

import (
	"strings"

	"github.com/tidwall/btree"

	"github.com/conclave-secrets/conclave/engine"
)

// Whoever has a token may store what lies below these prefixes, so it is counted: for the owner in
// the index of each record, and for the namespace.
const (
	CubbyholesPrefix = "core/cubbyholes/"
	WrappedPrefix    = "core/wrapped/"
)

// recordCost is what a record takes in memory besides its value.
const recordCost = 512

// held are bytes by owner, and by the prefix of a namespace. No owner begins like one, and the root
// namespace is "". The key of a namespace's policies has the number of their rules.
type held struct{ *btree.Map[string, int64] }

func (h held) count(at *home, path string, it *item, sign int64) {
	if strings.HasPrefix(path, marked[Policies]) {
		h.add(rulesKey(at), sign*int64(it.index.Version))
	}
	if !strings.HasPrefix(path, CubbyholesPrefix) && !strings.HasPrefix(path, WrappedPrefix) {
		return
	}
	h.add(at.prefix, sign*it.size())
	if it.index.Owner != "" {
		h.add(it.index.Owner, sign*it.size())
	}
}

func rulesKey(at *home) string { return "\x00rules\x00" + at.prefix }

// Rules returns the sum of the versions in the index of the namespace's policies, which are their
// numbers of rules.
func (v *View) Rules() int {
	v.DependOnPrefix(marked[Policies])
	n, _ := v.held.Get(rulesKey(v.home))
	return int(n)
}

func (h held) add(whose string, bytes int64) {
	now, _ := h.Get(whose)
	if now += bytes; now == 0 {
		h.Delete(whose)
		return
	}
	h.Set(whose, now)
}

func (it *item) size() int64 { return int64(len(it.sealed)) + recordCost }

// Held returns how many bytes an owner has in cubbyholes and wrapped answers of all namespaces, and
// how many there are in that of the view.
func (v *View) Held(owner string) (own, within int64) {
	own, _ = v.held.Get(owner)
	within, _ = v.held.Get(v.home.prefix)
	return own, within
}

// Growth returns by how many bytes a record would make more of what is held there.
func (v *View) Growth(path string, r *engine.Record) int64 {
	more := int64(len(path)+len(r.Value)) + recordCost
	if it, ok := v.item(v.home.prefix + path); ok {
		more -= it.size()
	}
	return more
}
