package state

import (
	"iter"
	"strings"
)

// LeasesPrefix is where the leases of a namespace are, by the id of their mount. The owner in the
// index of each is its holder.
const LeasesPrefix = "core/leases/"

// IntentsPrefix is where the changes outside of the cluster are that are not made yet, by the id of
// their mount. They count as expired from the beginning.
const IntentsPrefix = "core/intents/"

// RevokedPrefix is where the marks of revoked leases are. They count as expired, so that the leader
// finds them as it finds leases.
const RevokedPrefix = "core/revoked-leases/"

// A holder is named by the whole path of the record that they stand with, which may be none, and a
// mark that says what the record is to them.
const (
	// HolderSelf marks the record of the token or certificate itself.
	HolderSelf = ':'
	// HolderParent marks the parent of a token without a record.
	HolderParent = '<'
	// HolderEntity marks the entity of who has called without a token.
	HolderEntity = '@'

	holderMarks = ":<@"
)

// Holder names who stands with a record of the view's namespace.
func (v *View) Holder(record string, mark rune) string { return v.home.prefix + record + string(mark) }

// RecordOf returns the record and the mark of a holder. Without a holder the mark is 0.
func RecordOf(holder string) (at Key, mark rune) {
	if holder == "" {
		return at, 0
	}
	last := len(holder) - 1
	at.Namespace, at.Path = splitWhole(holder[:last])
	return at, rune(holder[last])
}

// splitWhole is the namespace of a whole path, and the path in it.
func splitWhole(whole string) (namespace, path string) {
	if tail, ok := strings.CutPrefix(whole, "~"); ok {
		namespace, path, _ = strings.Cut(tail, "/")
		return namespace, path
	}
	return "", whole
}

// stirring are changes that can end holders who keep their record: marks, new tables of mounts, and
// entities that are removed.
var stirring = [...]struct {
	prefix  string
	removed bool
}{{"core/ended/", false}, {"core/mounts", false}, {"core/entities/", true}}

// Holding is a lease of a holder, with its whole path.
type Holding struct{ Holder, path string }

func (a Holding) less(b Holding) bool {
	return a.Holder < b.Holder || a.Holder == b.Holder && a.path < b.path
}

// Lease is where the lease is.
func (a Holding) Lease() Key {
	namespace, path := splitWhole(a.path)
	return Key{namespace, path}
}

// BehindMount is the place behind all leases that the holder has of the same mount.
func (a Holding) BehindMount() Holding {
	_, path := splitWhole(a.path)
	return Holding{a.Holder, a.path[:len(a.path)-len(path)+groupOf(path)] + "\xff"}
}

// hold follows a lease that was written, or removed if it is nil.
func (d *Deriver) hold(whole string, before, now *item) {
	if before != nil && (now == nil || now.index.Owner != before.index.Owner) {
		d.expiry.held.Delete(Holding{before.index.Owner, whole})
		if !d.holds(before.index.Owner) {
			d.expiry.ended.Delete(before.index.Owner)
		}
	}
	if now == nil {
		return
	}
	if known, ok := d.holder(now.index.Owner); ok {
		now.index.Owner = known // one copy of the name for all leases of a holder
	}
	holder := now.index.Owner
	d.expiry.held.Set(Holding{holder, whole})
	if at, _ := RecordOf(holder); at.Path != "" {
		if it, there := d.items.Get(holder[:len(holder)-1]); !there || it.index.Gone {
			d.expiry.ended.Set(holder, struct{}{})
		}
	}
}

// holds reports whether somebody has a lease.
func (d *Deriver) holds(holder string) bool {
	_, found := d.holder(holder)
	return found
}

// mayHold reports whether the name of somebody who has a lease begins with a whole path.
func (d *Deriver) mayHold(whole string) bool {
	next, _ := d.holder(whole)
	return strings.HasPrefix(next, whole)
}

// holder returns the index's own copy of the name of somebody who has a lease. If they have none,
// it is the next name.
func (d *Deriver) holder(name string) (known string, found bool) {
	d.expiry.held.Ascend(Holding{Holder: name}, func(x Holding) bool {
		known, found = x.Holder, x.Holder == name
		return false
	})
	return known, found
}

// Holdings yields the leases of all namespaces by their holders, from a place on.
func (v *View) Holdings(from Holding) iter.Seq[Holding] {
	return func(yield func(Holding) bool) { v.expiry.held.Ascend(from, yield) }
}

// Ended yields the holders of leases whose record was removed, or has let go of what was made with
// it, from one on. Whoever has become part of another entity is among them.
func (v *View) Ended(from string) iter.Seq[string] {
	return func(yield func(string) bool) {
		v.expiry.ended.Ascend(from, func(holder string, _ struct{}) bool { return yield(holder) })
	}
}

// Leases returns how many leases the open namespaces have together.
func (v *View) Leases() int { return v.expiry.held.Len() }

// Stirred is the revision of the last change that can have ended holders who keep their record.
func (v *View) Stirred() uint64 { return v.expiry.stirred }
