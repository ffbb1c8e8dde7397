package breakglass

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

const (
	// ordersPrefix has the orders by their ids. The index of each has its step, its proposer, and a
	// version once it has taken effect.
	ordersPrefix = "core/breakglass/orders/"
	day          = 24 * time.Hour
	// An order is kept for so long after its end, or if it never took effect.
	kept, keptUnapproved = 400 * day, 7 * day
)

// entry is an order in a transaction of the root namespace.
type entry struct {
	*peerv1.OrderRecord
	// said is what its approvers sign.
	said *conclavev1.OrderStatement
	tx   *state.Tx
	now  time.Time
	// revoking has the calls to the mounts whose certificates a page revokes, by their prefixes.
	revoking map[state.Key]*engine.Call
	// suspending says that outlets were open when the transaction began. Rotators are what it has
	// loaded, by namespace.
	suspending bool
	rotators   map[string]func(*inventory.Item) rotation.Rotator
	// marking says that secrets were still planned then.
	marking bool
}

var errNoOrder = fault.New(fault.NotFound, "there is no such order; see 'conclave breakglass list'")

func load(tx *state.Tx, now time.Time, id string) (*entry, error) {
	r, err := state.Read(tx, ordersPrefix+id, new(peerv1.OrderRecord))
	if err != nil || r.Order == nil {
		return nil, cmp.Or(err, error(errNoOrder))
	}
	if r.Activated != 0 {
		r.Activated -= tx.Older(ordersPrefix + id)
	}
	return &entry{OrderRecord: r, said: r.Order.Statement, tx: tx, now: now}, nil
}

// named is the order in the path of a call.
func named(call *engine.Call) (*entry, error) { return load(state.Whole(call.Tx), call.Now, call.Path) }

func (e *entry) has(action string) bool { return slices.Contains(e.said.Actions, action) }

// age is how long ago the order took effect.
func (e *entry) age() time.Duration { return e.now.Sub(time.Unix(e.Activated, 0)) }

// lasts reports whether an action refuses calls until its order is undone.
func lasts(action string) bool {
	return action == order.Disable || action == order.Quarantine || action == order.Lock || action == order.ReadOnly
}

// inForce reports whether there is something to undo.
func (e *entry) inForce() bool {
	return e.Activated != 0 && !e.Lifted && (slices.ContainsFunc(e.said.Actions, lasts) || e.has(order.Access))
}

// event adds to the timeline. The job writes it to the audit log, and raises it for webhooks.
func (e *entry) event(name, format string, args ...any) {
	e.Order.Timeline = append(e.Order.Timeline, &conclavev1.OrderEvent{Time: timestamppb.New(e.now), Event: name, Detail: fmt.Sprintf(format, args...)})
}

func (e *entry) save() error {
	e.Order.InForce = e.inForce()
	index := engine.Index{Description: e.Step, Owner: e.Proposer}
	if e.Activated != 0 {
		index.Version = 1
	}
	switch {
	case int(e.Recorded) < len(e.Order.Timeline):
		index.Description = cmp.Or(e.Step, "audit")
	case e.Step != "" || e.inForce():
	case e.Activated == 0:
		index.Expires = e.now.Add(keptUnapproved).Unix()
	default:
		index.Expires = e.now.Add(kept).Unix()
	}
	return state.WriteIndexed(e.tx, ordersPrefix+e.said.Id, e.OrderRecord, index)
}

// unfinished yields the ids of the orders that the job has to look at.
func unfinished(root *state.View) iter.Seq[string] {
	return func(yield func(string) bool) {
		for path, x := range root.Scan(ordersPrefix, "") {
			if x.Description != "" && !yield(path[len(ordersPrefix):]) {
				return
			}
		}
	}
}

func (s *Store) readOrder(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Order, error) {
	e, err := named(call)
	if err != nil {
		return nil, err
	}
	if err := s.showProgress(e); err != nil {
		return nil, err
	}
	if lacksConfirmation(e.Order) {
		err = s.confirmAgain(ctx, call, e.Order)
	}
	return e.Order, err
}

func (s *Store) listOrders(ctx context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.Orders, error) {
	tx, out := state.Whole(call.Tx), new(conclavev1.Orders)
	for id := range tx.Below(ordersPrefix).Scan("", "") {
		e, err := load(tx, call.Now, id)
		if err != nil {
			return nil, err
		}
		out.Orders = append(out.Orders, e.Order)
	}
	slices.SortFunc(out.Orders, func(a, b *conclavev1.Order) int {
		return b.Timeline[0].Time.AsTime().Compare(a.Timeline[0].Time.AsTime())
	})
	out.Orders, out.NextAfter = engine.Page(out.Orders, in.After, in.Limit, func(o *conclavev1.Order) string {
		return engine.NewestFirst(o.Timeline[0].Time.AsTime(), o.Statement.Id)
	})
	// Orders without any confirmation are left out, or each list would wait for a node that is
	// down.
	unconfirmed := slices.DeleteFunc(slices.Clone(out.Orders), func(o *conclavev1.Order) bool { return len(o.Confirmation.GetUnconfirmed()) == 0 })
	return out, s.confirmAgain(ctx, call, unconfirmed...)
}
