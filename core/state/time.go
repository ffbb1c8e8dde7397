package state

import (
	"cmp"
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
// much, so that nothing lives longer by an order, and nothing comes back to life. From format 4,
// negative orders exempt what was written before an unconfirmed gap; see Clock.undo.
const openTime = "time"

// OpenCopiedTime holds the orders that count for the records of a primary, with positions in place
// of revisions. They replace this cluster's earlier orders, and do not move its clock.
const OpenCopiedTime = "time/copied"

var timeName, copiedTimeName = fsm.Open(openTime), fsm.Open(OpenCopiedTime)

type setBack struct {
	at      uint64
	seconds int64
}

func decodeOrders(r fsm.Record) (orders []setBack) {
	for b := r.Value; len(b) >= 16; b = b[16:] {
		orders = append(orders, setBack{cmp.Or(binary.BigEndian.Uint64(b), r.Revision), int64(binary.BigEndian.Uint64(b[8:]))})
	}
	return orders
}

func encodeOrders(orders []setBack) (b []byte) {
	for _, o := range orders {
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, o.at), uint64(o.seconds))
	}
	return b
}

// ownOrders are those of this cluster's operators, by revision.
func ownOrders(s *fsm.State) []setBack {
	r, _ := s.Get(timeName)
	return decodeOrders(r)
}

// ordersOf returns the orders that count for records, by position.
func ordersOf(s *fsm.State) []setBack {
	copied, _ := s.Get(copiedTimeName)
	orders := decodeOrders(copied)
	for _, o := range ownOrders(s) {
		if o.at > copied.Revision {
			orders = append(orders, setBack{promotionsOf(s).position(o.at), o.seconds})
		}
	}
	return orders
}

// TimeOrders returns what a follower cluster stores as OpenCopiedTime. Its last byte keeps it from
// being empty.
func (v *View) TimeOrders() []byte { return append(encodeOrders(v.orders), 0) }

// SetBack is how far operators have set the time back altogether.
func SetBack(s *fsm.State) (sum time.Duration) {
	for _, o := range ownOrders(s) {
		sum += time.Duration(o.seconds) * time.Second
	}
	return sum
}

// SetBack sets the time of the cluster back by whole seconds. Writes that were judged by the time
// before do not commit after it.
func (t *Tx) SetBack(by time.Duration) {
	c, seconds := ClockOf(t.View.state), int64(by/time.Second)
	orders, undone := c.undo(seconds, t.View.Revision().Index)
	if undone > 0 { // the sum of all orders moves the clock, and no record is as old as revision 1
		orders = append(orders, setBack{1, undone})
	}
	if !c.Seen.IsZero() {
		c.Seen = c.Seen.Add(-by)
		t.putClock(c)
	}
	t.addOrders(append(orders, setBack{0, seconds}))
}

func (t *Tx) addOrders(orders []setBack) {
	t.Open(openTime)
	t.PutOpen(openTime, encodeOrders(append(ownOrders(t.View.state), orders...)))
	t.EndComputed()
}

// Older is by how many seconds the times count as earlier that were written at a position. For
// position 0, it is an upper bound for all records.
func (v *View) Older(position uint64) int64 { return olderBy(v.orders, position) }

func olderBy(orders []setBack, position uint64) (seconds int64) {
	for _, o := range orders {
		if position <= o.at && (position > 0 || o.seconds > 0) {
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
	return t.View.Older(t.View.PositionOf(path))
}

// indexOf returns the index of a record of the view.
func (v *View) indexOf(path string, it *item) *engine.Index {
	if v.orders == nil { // a scan that needs only paths then reads no index from memory
		return it.index
	}
	expires := expiresOf(v.orders, path, it)
	if expires == it.index.Expires {
		return it.index
	}
	x := *it.index
	x.Expires = expires
	return &x
}

// expiresOf returns when a record expires by the time of now. Certificates and what users say of
// their secrets end by the calendar.
func expiresOf(orders []setBack, path string, it *item) int64 {
	if orders == nil || it.index.Expires == 0 || !strings.HasPrefix(path, corePrefix) || strings.HasPrefix(path, "core/certificates/") {
		return it.index.Expires
	}
	return it.index.Expires - olderBy(orders, it.position)
}
