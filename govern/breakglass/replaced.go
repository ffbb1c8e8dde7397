package breakglass

import (
	"context"
	"errors"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/order"
)

// An order continues by itself when people have replaced a secret that it left to them. Only a
// request to resume it retries a rotation, because somebody may have canceled that.

func isLeftToPeople(status string) bool { return status == order.Manual || status == order.Failed }

// awaitsPeople reports whether the order has such a secret, in a step that may be interrupted.
func (e *entry) awaitsPeople() bool {
	isResting := slices.Contains([]string{"", stepWork, stepResidual, stepReview}, e.Step) && e.AcceptedBy == ""
	return isResting && e.Activated != 0 && !e.said.Drill && order.Count(e.Order.Counts, order.Manual, order.Failed) > 0
}

// isReplaced reports whether another look at a secret would no longer leave it to people. It
// buffers nothing in the transaction of the order.
func (s *Store) isReplaced(seen *entry, root *state.View, t *target) bool {
	in, open := root.In(t.Namespace)
	if !isSecret(t) || !isLeftToPeople(t.Shown.Status) || !open {
		return false
	}
	now := s.Host.Node().Now()
	item, err := s.Inventory.FindKey(in.Begin(false), now, t.Record)
	if err != nil || item == nil {
		return false
	}
	if !t.Marked || item.Compromised != nil || !inventory.IsMarked(in, item.Key) { // a restore can remove a mark too
		return false
	}
	trial, again := &entry{OrderRecord: proto.CloneOf(seen.OrderRecord), said: seen.said, tx: root.Begin(true), now: now}, proto.CloneOf(t)
	guard.Orders.Exempt(trial.tx)
	trial.beginPage()
	again.Shown.Status = order.Planned
	status, _, err := s.hit(trial, again)
	return err == nil && !isLeftToPeople(status) && status != order.Planned
}

func (s *Store) countReplaced(e *entry) (n int, err error) {
	for path := range e.tx.View.Scan(pagesPrefix+e.said.Id+"/", "") {
		p, err := loadPage(e.tx, path)
		if err != nil {
			return 0, err
		}
		for _, t := range p.Targets {
			if s.isReplaced(e, e.tx.View, t) {
				n++
			}
		}
	}
	return n, nil
}

// noticeReplaced takes the revisions at which orders were known to await nobody, and updates them.
func (s *Store) noticeReplaced(ctx context.Context, settled map[string]uint64) (failed error) {
	replaced := map[*entry]int{}
	err := domain.Read(s.Host, func(root *state.View) error {
		maps.DeleteFunc(settled, func(path string, at uint64) bool { return root.RevisionOf(path) != at })
		for path := range root.Scan(ordersPrefix, "") {
			if settled[path] != 0 {
				continue
			}
			e, err := load(root.Begin(false), s.Host.Node().Now(), path[len(ordersPrefix):])
			if err == nil && e.awaitsPeople() {
				replaced[e], err = s.countReplaced(e)
			} else {
				settled[path] = root.RevisionOf(path)
			}
			failed = errors.Join(failed, err)
		}
		return nil
	})
	for seen, n := range replaced {
		if n == 0 {
			continue
		}
		_, err := s.change(ctx, seen, "replaced", func(e *entry) error {
			if e.awaitsPeople() {
				e.beginResume(true)
				e.event("resumed", "secrets that were replaced manually: %d", n)
			}
			return nil
		})
		failed = errors.Join(failed, err)
	}
	return errors.Join(domain.IgnoreTransient(err), failed)
}
