package state

import "strings"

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
