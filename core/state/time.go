package state

import (
	"encoding/binary"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
)

// openTime says how far operators have set the time of the cluster back: for each time the revision
// of the order, which is 0 for the newest because that is the record's own, and the seconds. Each
// has 8 bytes, big endian.
//
// What was written before has its times by the time of that moment. They count as earlier by as
// much, so that nothing lives longer by an order, and nothing comes back to life.
const openTime = "time"

var timeName = fsm.Open(openTime)

type setBack struct {
	revision uint64
	seconds  int64
}

func ordersOf(s *fsm.State) (orders []setBack) {
	r, _ := s.Get(timeName)
	for b := r.Value; len(b) >= 16; b = b[16:] {
		o := setBack{binary.BigEndian.Uint64(b), int64(binary.BigEndian.Uint64(b[8:]))}
		if o.revision == 0 {
			o.revision = r.Revision
		}
		orders = append(orders, o)
	}
	return orders
}

// SetBack is how far operators have set the time back altogether.
func SetBack(s *fsm.State) (sum time.Duration) {
	for _, o := range ordersOf(s) {
		sum += time.Duration(o.seconds) * time.Second
	}
	return sum
}

// SetBack sets the time of the cluster back by whole seconds. Writes that were judged by the time
// before do not commit after it.
func (t *Tx) SetBack(by time.Duration) {
	t.Open(openTime)
	var b []byte
	for _, o := range append(ordersOf(t.View.state), setBack{0, int64(by / time.Second)}) {
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, o.revision), uint64(o.seconds))
	}
	t.PutOpen(openTime, b)
	t.EndComputed()
}

// Older is by how many seconds the times count as earlier that were written at a revision.
func (v *View) Older(revision uint64) int64 { return olderBy(v.orders, revision) }

func olderBy(orders []setBack, revision uint64) (seconds int64) {
	for _, o := range orders {
		if revision <= o.revision {
			seconds += o.seconds
		}
	}
	return seconds
}

// Older is by how many seconds the times in a record count as earlier, 0 if this transaction has
// written it.
func (t *Tx) Older(path string) int64 {
	if _, written := t.writes[t.View.home.prefix+path]; written {
		return 0
	}
	return t.View.Older(t.View.RevisionOf(path))
}

// indexOf returns the index of a record of the view.
func (v *View) indexOf(path string, it *item) *engine.Index {
	expires := expiresOf(v.orders, path, it)
	if expires == it.index.Expires {
		return &it.index
	}
	x := it.index
	x.Expires = expires
	return &x
}

// expiresOf returns when a record expires by the time of now. Certificates and what users say of
// their secrets end by the calendar.
func expiresOf(orders []setBack, path string, it *item) int64 {
	if orders == nil || it.index.Expires == 0 || !strings.HasPrefix(path, corePrefix) || strings.HasPrefix(path, "core/certificates/") {
		return it.index.Expires
	}
	return it.index.Expires - olderBy(orders, it.revision)
}
