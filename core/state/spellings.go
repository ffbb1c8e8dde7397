package state

import (
	"strings"

	"github.com/conclave-secrets/conclave/engine"
)

// AliasesPrefix is where the names are by which auth methods know their callers, as ACCESSOR/NAME.
// A name stands there as it was spelled at the first login.
const AliasesPrefix = "core/aliases/"

// comparedPath returns the path that an alias would have, if its name was written in the form that
// is compared.
func comparedPath(path string) string {
	accessor, name, _ := strings.Cut(path[len(AliasesPrefix):], "/")
	if key := engine.NameKey(name); key != name {
		return AliasesPrefix + accessor + "/" + key
	}
	return path
}

// Spellings returns the paths of the aliases whose names differ from that of the given path in
// their spelling alone.
func (v *View) Spellings(path string) (others []string) {
	compared := comparedPath(path)
	if compared != path && v.RevisionOf(compared) != 0 {
		others = append(others, compared)
	}
	prefix := v.home.prefix + compared + "\x00"
	v.spellings.Ascend(prefix, func(key, other string) bool {
		if !strings.HasPrefix(key, prefix) {
			return false
		}
		if other != path {
			others = append(others, other)
		}
		return true
	})
	return others
}

// spell follows an alias that was made or removed. What was worked out from others of its name
// depends on it, so that is marked.
func (d *Deriver) spell(h *home, path string, revision uint64, there bool) {
	if !strings.HasPrefix(path, AliasesPrefix) {
		return
	}
	if compared := comparedPath(path); compared != path {
		key := h.prefix + compared + "\x00" + path
		if there {
			d.spellings.Set(key, path)
		} else {
			d.spellings.Delete(key)
		}
	}
	if v := (View{derived: derived{items: itemTree{d.items}, spellings: d.spellings}, home: h}); len(v.Spellings(path)) > 0 {
		d.setMark(h.id, Spellings, revision)
	}
}
