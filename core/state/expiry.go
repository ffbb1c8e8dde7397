package state

import (
	"iter"
	"math"
	"strings"
	"time"

	"github.com/tidwall/btree"
)

// expiry orders core's own records by when they expire, and leases by who holds them. It is kept as
// entries apply, so that a new leader need not read a million leases first.
type expiry struct {
	due  *btree.BTreeG[expiring]
	held *btree.BTreeG[Holding]
	// going are the records of mounts whose newest version is deleted at a time, by namespace.
	going *btree.BTreeG[expiring]
	// ended are holders whose record was removed, or has let go of what was made with it.
	ended *btree.Map[string, struct{}]
	// stirred is the revision of the last change that can end holders who keep their record.
	stirred uint64
}

// expiring is a record in a group: the first bytes of its whole path. The leases of each mount are
// a group, so that those whose target hangs stand in nobody's way, and so are its changes outside
// of the cluster. Namespaces expire when they are to end.
type expiring struct {
	path  string
	group int
	at    int64
}

func soonest(a, b expiring) bool {
	if x, y := a.path[:a.group], b.path[:b.group]; x != y {
		return x < y
	}
	return a.at < b.at || a.at == b.at && a.path < b.path
}

func newExpiry(stirred uint64) expiry {
	unlocked := btree.Options{NoLocks: true, Degree: degree}
	return expiry{btree.NewBTreeGOptions(soonest, unlocked), btree.NewBTreeGOptions(Holding.less, unlocked), btree.NewBTreeGOptions(soonest, unlocked), new(btree.Map[string, struct{}]), stirred}
}

func (e expiry) copy() expiryView {
	return expiryView{e.due.Copy(), e.held.Copy(), e.going.Copy(), e.ended.Copy(), e.stirred}
}

// groupOf returns how many bytes of a path name its group.
func groupOf(path string) int {
	for _, prefix := range []string{LeasesPrefix, IntentsPrefix} {
		if inside, ok := strings.CutPrefix(path, prefix); ok {
			return len(prefix) + strings.IndexByte(inside, '/') + 1
		}
	}
	for _, prefix := range []string{RevokedPrefix, NamespacesPrefix} {
		if strings.HasPrefix(path, prefix) {
			return len(prefix)
		}
	}
	return len(corePrefix)
}

const corePrefix = "core/"

// expires follows a record that was written, or removed if it is nil. Before is what it was.
func (d *Deriver) expires(h *home, whole string, before, now *item, revision uint64) {
	path := whole[len(h.prefix):]
	if !strings.HasPrefix(path, corePrefix) {
		if before != nil && before.index.GoneAt != 0 {
			d.expiry.going.Delete(expiring{whole, len(h.prefix), before.index.GoneAt})
		}
		if now != nil && now.index.GoneAt != 0 && (!now.index.Gone || now.index.Purge) {
			d.expiry.going.Set(expiring{whole, len(h.prefix), now.index.GoneAt})
		}
		return
	}
	group := len(h.prefix) + groupOf(path)
	var was, at int64
	if before != nil {
		was = d.dueAt(path, before)
	}
	if now != nil {
		at = d.dueAt(path, now)
	}
	if was != at && was != 0 {
		d.expiry.due.Delete(expiring{whole, group, was})
	}
	if was != at && at != 0 {
		d.expiry.due.Set(expiring{whole, group, at})
	}
	if strings.HasPrefix(path, LeasesPrefix) {
		d.hold(whole, before, now)
		return
	}
	for _, kind := range stirring {
		if strings.HasPrefix(path, kind.prefix) && kind.removed == (now == nil) {
			d.expiry.stirred = revision
		}
	}
	stands := now != nil && !now.index.Gone
	if stands && d.expiry.ended.Len() == 0 || !stands && !d.mayHold(whole) {
		return
	}
	for _, mark := range holderMarks {
		switch holder := whole + string(mark); {
		case stands:
			d.expiry.ended.Delete(holder)
		case d.holds(holder):
			d.expiry.ended.Set(holder, struct{}{})
		}
	}
}

// dueAt is when a record expires, 0 for never.
func (d *Deriver) dueAt(path string, it *item) int64 {
	if strings.HasPrefix(path, IntentsPrefix) || strings.HasPrefix(path, RevokedPrefix) {
		return 1
	}
	return expiresOf(d.orders, path, it)
}

// reorder works out anew when records expire, after an operator has set the time back.
func (d *Deriver) reorder() {
	due := newExpiry(0).due
	d.items.Scan(func(whole string, it *item) bool {
		if path := whole[len(it.home.prefix):]; strings.HasPrefix(path, corePrefix) {
			if at := d.dueAt(path, it); at != 0 {
				due.Set(expiring{whole, len(it.home.prefix) + groupOf(path), at})
			}
		}
		return true
	})
	d.expiry.due = due
}

// Overdue yields under which prefixes, such as that of the leases of a mount, something has expired
// in an open namespace.
func (v *View) Overdue(now time.Time) iter.Seq[Key] {
	return func(yield func(Key) bool) {
		for from, more := (expiring{}), true; more; {
			more = false
			v.expiry.due.Ascend(from, func(x expiring) bool {
				group := x.path[:x.group]
				from, more = expiring{group + "\xff", x.group, math.MaxInt64}, true
				namespace, prefix := splitWhole(group)
				if v.homes[namespace] != nil && x.at <= now.Unix() {
					more = yield(Key{namespace, prefix})
				}
				return false
			})
		}
	}
}

// Expired yields what has expired under a prefix that Overdue names, the oldest first.
func (v *View) Expired(prefix string, now time.Time) iter.Seq[string] {
	return func(yield func(string) bool) {
		whole := v.home.prefix + prefix
		v.expiry.due.Ascend(expiring{whole, len(whole), math.MinInt64}, func(x expiring) bool {
			return x.path[:x.group] == whole && x.at <= now.Unix() && yield(x.path[len(v.home.prefix):])
		})
	}
}

// Going yields the records of mounts whose newest version is deleted by now, although their index
// does not say so yet.
func (v *View) Going(now time.Time) iter.Seq[string] { return v.going(now, false) }

// Purgeable yields the records of mounts that are to be deleted by now, see engine.Index.DeletedAt.
func (v *View) Purgeable(now time.Time) iter.Seq[string] { return v.going(now, true) }

func (v *View) going(now time.Time, purge bool) iter.Seq[string] {
	return func(yield func(string) bool) {
		prefix := v.home.prefix
		v.expiry.going.Ascend(expiring{prefix, len(prefix), math.MinInt64}, func(x expiring) bool {
			if x.path[:x.group] != prefix || x.at > now.Unix() {
				return false
			}
			path := x.path[len(prefix):]
			index := v.Index(path)
			return index == nil || index.Purge != purge || yield(path)
		})
	}
}
