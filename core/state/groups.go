package state

// maxGroupChanges bounds the log. A reader whose position was in an earlier log compares all
// groups.
const maxGroupChanges = 4096

// groupLog lists the records of groups in the order of their changes. Views share its array, to
// which the deriver only appends.
type groupLog struct {
	// identity differs between logs.
	identity *byte
	changed  []Key
}

func newGroupLog() groupLog { return groupLog{identity: new(byte)} }

func (d *Deriver) logGroup(h *home, path string) {
	if isOpen := d.homes[h.id] != nil; !isOpen || len(d.groups.changed) == maxGroupChanges { // paths must not outlive a seal
		d.groups = newGroupLog()
		return
	}
	d.groups.changed = append(d.groups.changed, Key{h.id, path})
}

// GroupsPosition is a position in the changes of groups. The zero value precedes what is known.
type GroupsPosition struct {
	log     *byte
	changes int
}

// GroupsPosition follows all changes of groups that the view has.
func (v *View) GroupsPosition() GroupsPosition {
	return GroupsPosition{v.groups.identity, len(v.groups.changed)}
}

// GroupsChanged returns the paths of the namespace's groups that were written or deleted since a
// position, perhaps repeatedly. It reports false if the view does not know them.
func (v *View) GroupsChanged(since GroupsPosition) (paths []string, known bool) {
	if since.log != v.groups.identity || since.changes > len(v.groups.changed) {
		return nil, false
	}
	for _, key := range v.groups.changed[since.changes:] {
		if key.Namespace == v.home.id {
			paths = append(paths, key.Path)
		}
	}
	return paths, true
}
