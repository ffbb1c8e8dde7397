package state

import (
	"strings"

	"github.com/conclave-secrets/conclave/fsm"
)

// fence lies in each namespace and changes with every record below a marked prefix. These records
// decide together what callers may do, and are too many for each write to guard them all.
const fence = "core/rights-fence"

// RightsFence is its path, for the declaration of its kind.
const RightsFence = fence

// GuardRights makes the commit depend on all policies, groups, auth methods and marks of ended
// tokens in the namespace being as they are.
func (t *Tx) GuardRights() { t.Guard(fence) }

// fenced reports whether a change of a record can change what callers may do.
func (t *Tx) fenced(path string) bool {
	for _, prefix := range marked {
		if strings.HasPrefix(path, prefix) {
			return true
		}
	}
	return strings.HasPrefix(path, AliasesPrefix) && len(t.View.Spellings(path)) > 0
}

// Contended returns the record for which the transaction should wait its turn, after guards have
// failed. Those who have only read a fence are many and do not disturb each other: they can all
// try again at once.
func (t *Tx) Contended(failed []fsm.Name) (name fsm.Name, wait bool) {
	for _, name := range failed {
		if !t.passes(name) {
			return name, true
		}
	}
	return "", false
}

func (t *Tx) passes(failed fsm.Name) bool {
	for path := range t.guards {
		if !strings.HasSuffix(path, fence) || t.writes[path] != nil {
			continue
		}
		if name, _, within := t.locate(path); within == fence && name == failed {
			return true
		}
	}
	return false
}
