package state

import "maps"

// Reads are the records that something was worked out from, by whole path, with their revisions; 0
// stands for one that was not there.
type Reads map[string]uint64

// Reads returns what a guarded transaction has read so far.
func (t *Tx) Reads() Reads { return maps.Clone(t.guards) }

// Unchanged reports whether all of the records are as they were.
func (v *View) Unchanged(reads Reads) bool {
	for path, revision := range reads {
		if v.revisionAt(path) != revision {
			return false
		}
	}
	return true
}

func (v *View) revisionAt(wholePath string) uint64 {
	if it, ok := v.item(wholePath); ok {
		return it.revision
	}
	return 0
}

// GuardWritten makes the commit depend on each record that the transaction has written so far, even
// if it has not read the record.
func (t *Tx) GuardWritten() {
	for _, path := range t.order {
		t.Need(Reads{path: t.View.revisionAt(path)})
	}
}

// Need makes the commit depend on the records being as they were.
func (t *Tx) Need(reads Reads) {
	if t.guards != nil {
		maps.Copy(t.guards, reads)
	}
}
