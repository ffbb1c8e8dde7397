package breakglass

import (
	"cmp"
	"context"
	"slices"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/order"
)

// find returns the targets that an order has now. Its scope, warnings and exclusions are brought up
// to date.
func (s *Store) find(ctx context.Context, seen *entry, q inquiry) (found []*target, err error) {
	q.unstored = s.searchUnstored(ctx, seen.Scope, seen.said.Actions)
	var earlier []earlierCopy
	var creators map[string]bool
	var selected map[state.Key]bool
	err = s.look(seen.said.Id, func(e *entry) (err error) {
		if e.has(order.Access) {
			found, err = s.readByAccess(e)
			return err
		}
		q.scope = e.Scope
		f, err := s.search(ctx, e.tx.View, q)
		if err == nil && e.Traces && e.Step == stepCollect {
			f.findRelated(ctx, e.Compared)
			earlier = f.earlier
		}
		if err == nil {
			found, seen.Scope, seen.Order.Warnings, seen.Order.Exclusions = f.targets, f.scope.Scope, f.cautions(), f.exclusions()
		}
		if err == nil && e.Step == stepCollect {
			found, creators, selected = append(found, f.createdTargets...), f.creators, f.selected
		}
		return err
	})
	if err == nil && len(earlier) > 0 {
		err = s.markEarlier(ctx, seen, earlier)
	}
	if err != nil || len(creators) == 0 {
		return found, err
	}
	// Their batch tokens have worked until now.
	later, err := s.cutOffCreators(ctx, seen, creators, selected)
	known := keysOf(found)
	return append(found, slices.DeleteFunc(later, func(t *target) bool { return known[keyOf(t)] })...), err
}

func (s *Store) stage(ctx context.Context, seen *entry) (bool, error) {
	found, err := s.find(ctx, seen, inquiry{actions: seen.said.Actions})
	if err == nil {
		found, err = s.revise(ctx, seen.said.Id, found, nil)
	}
	if err != nil {
		return false, err
	}
	return s.change(ctx, seen, stepStage, func(e *entry) error {
		e.Order.Counts, e.Step = countsOf(found), stepApprove
		return nil
	})
}

// matched are the targets of an order at the moment at which it took effect.
type matched struct {
	activated int64
	targets   []*target
}

// withMatched adds what matched at the last approval. Another leader does not know that.
func (s *Store) withMatched(e *entry, found []*target) (all []*target, known bool) {
	kept, _ := s.matched.Load(e.said.Id)
	then, _ := kept.(matched)
	if then.activated != e.Activated {
		return found, false
	}
	approved := keysOf(then.targets)
	found = slices.DeleteFunc(found, func(t *target) bool { return isRelated(t) && approved[keyOf(t)] })
	now := keysOf(found)
	return append(found, slices.DeleteFunc(slices.Clone(then.targets), func(t *target) bool {
		return now[keyOf(t)] || t.Shown.Kind == kindUnstored // an approval searches no audit log
	})...), true
}

// collect skips what is known not to have matched when the order took effect. Secrets stay, and so
// do the entities of tokens: their holder may have revoked the token to hide.
func (s *Store) collect(ctx context.Context, seen *entry) (bool, error) {
	var q inquiry
	if seen.Scope != nil {
		q = s.inquire(ctx, seen.Scope, seen.said.Actions, usualListed)
	}
	if seen.Scope.GetRead() != "" {
		if went, err := s.change(ctx, seen, "readers", s.cutOffReaders); went || err != nil || len(q.behind) > 0 && seen.age() < lastReads {
			return went, err
		}
	}
	found, err := s.find(ctx, seen, q)
	if err != nil {
		return false, err
	}
	found, known := s.withMatched(seen, found)
	for _, t := range found {
		t.Shown.Late = seen.Scope != nil && !isRelated(t) && !isCreated(t)
	}
	matches := keysOf(found)
	all, err := s.revise(ctx, seen.said.Id, found, func(root *state.View, t *target) bool {
		if t.Shown.Kind == kindCache && matches[keyOf(t)] { // it may have changed since the plan
			now := found[slices.IndexFunc(found, func(x *target) bool { return keyOf(x) == keyOf(t) })]
			t.Versions, t.Expires, t.HolderSelected = now.Versions, now.Expires, t.HolderSelected || now.HolderSelected
			return true
		}
		if !known || t.Shown.Kind == kindCache || matches[keyOf(t)] || isSecret(t) || t.Shown.Kind == kindCopy || t.Shown.Kind == kindEntity && cutoff.NewScope(seen.Scope).NamesTokens() {
			return false
		}
		if in, open := root.In(t.Namespace); !open || in.RevisionOf(t.Record) == 0 {
			return false
		}
		t.Shown.Status, t.Shown.Detail = order.Skipped, "it no longer matched when the order took effect"
		return true
	})
	if err == nil {
		err = cmp.Or(s.recordTargets(seen, all), s.recordWithdrawals(seen, all))
	}
	if err != nil {
		return false, err
	}
	s.matched.Delete(seen.said.Id)
	return s.change(ctx, seen, stepCollect, func(e *entry) error {
		e.Order.Counts, e.Order.Warnings, e.Order.Exclusions, e.Step = countsOf(all), seen.Order.Warnings, seen.Order.Exclusions, stepWork
		for _, t := range all {
			if t.Shown.Late {
				e.Order.Late++
			}
		}
		e.event("collected", "targets: %d, not in the plan: %d", len(all), e.Order.Late)
		return e.changeCutoff(func(c *peerv1.Cutoff) { c.Unsorted = 0 })
	})
}

// cutOffReaders adds the readers of whom the leader has heard only after the order took effect.
func (s *Store) cutOffReaders(e *entry) error {
	f, err := s.newSearch(e.tx.View, inquiry{scope: e.Scope})
	if err != nil || len(f.scope.Readers) == len(e.Scope.Readers) {
		return err
	}
	e.Scope = f.scope.Scope
	e.tx.EndComputed()
	return e.changeCutoff(func(c *peerv1.Cutoff) { c.Scope = e.Scope })
}
