package breakglass

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/order"
)

// followCreated returns the status of a credential that a selected caller has created.
func (s *Store) followCreated(e *entry, t *target) (status, detail string) {
	if !s.stillWorks(e, t) {
		e.CreatedEnded = true
		return order.Done, "revoked, replaced or expired"
	}
	return e.settleResidual(t)
}

// stillWorks is also true for a credential that cannot be read.
func (s *Store) stillWorks(e *entry, t *target) bool {
	in, open := e.tx.View.In(t.Namespace)
	if !open {
		return !isDeleted(e.tx.View, t.Namespace)
	}
	record, now := t.Record[len(createdPrefix):], state.VerifiedTime(e.tx.View, e.now)
	if !access.Lives(in.Index(record), now) {
		return false
	}
	if t.Role != "" {
		prefix, inside := splitRecord(record)
		m := s.Mounts.ByPrefix(in, prefix)
		if m == nil {
			return false
		}
		lineage, exists, err := m.Engine.Auth.Roles.Creators(in.Begin(false).Below(prefix), t.Role, inside)
		return err != nil || exists && access.CreatorIn(lineage, func(name string) bool { return name == t.Creator }) == t.Creator
	}
	if !access.IsCertificate(record) && !strings.HasPrefix(record, token.Prefix) { // an enrollment token
		return true
	}
	c, err := s.Tokens.Caller(in, record)
	return err != nil || c.Stands(in, now)
}

// cutOffCreators makes the gate reject the orphan batch tokens that derive from some callers. Then
// it returns the leases of those tokens, and the created credentials that are not selected.
func (s *Store) cutOffCreators(ctx context.Context, seen *entry, creators map[string]bool, selected map[state.Key]bool) (found []*target, err error) {
	for some := range slices.Chunk(slices.Sorted(maps.Keys(creators)), pagesAtOnce*pageSize) {
		_, err := domain.Change(ctx, s.Host, func(tx *state.Tx) error {
			for _, name := range some {
				tx.Put(cutoff.CreatorMark(seen.said.Id, name), new(engine.Record))
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	err = domain.Read(s.Host, func(root *state.View) error {
		f, err := s.newSearch(root, inquiry{scope: seen.Scope, actions: seen.said.Actions})
		if err != nil {
			return err
		}
		f.creators, f.selected = creators, selected
		for _, in := range f.spaces {
			if err := cmp.Or(f.findCreated(in), f.findLeasesOfBatches(in)); err != nil {
				return err
			}
		}
		found = append(f.targets, f.createdTargets...)
		return nil
	})
	return found, err
}

// trace adds what the created credentials have themselves created since the last search.
func (s *Store) trace(ctx context.Context, seen *entry) (bool, error) {
	known, err := s.revise(ctx, seen.said.Id, nil, nil)
	if err != nil {
		return false, err
	}
	creators, handled := map[string]bool{}, map[state.Key]bool{}
	for _, t := range known {
		if t.Creator != "" {
			creators[t.Creator] = true
		}
		handled[keyOf(t)] = t.Shown.Status != order.Skipped && t.Shown.Kind != kindRole
	}
	found, err := s.cutOffCreators(ctx, seen, creators, handled)
	if err != nil {
		return false, err
	}
	current, added := map[state.Key]*target{}, []*target(nil)
	for _, t := range found {
		t.Shown.Late, current[keyOf(t)] = true, t
		if !handled[keyOf(t)] {
			added = append(added, t)
		}
	}
	if err := s.recordTargets(seen, added); err != nil {
		return false, err
	}
	all, err := s.revise(ctx, seen.said.Id, found, func(_ *state.View, t *target) bool {
		again := current[keyOf(t)]
		isRecreated := again != nil && isCreated(t) && t.Shown.Status == order.Done // such as a user
		if isRecreated {
			t.Shown, t.Creator = again.Shown, again.Creator
		}
		return isRecreated
	})
	if err != nil {
		return false, err
	}
	return s.change(ctx, seen, stepTrace, func(e *entry) error {
		e.Order.Counts, e.Step, e.CreatedEnded = countsOf(all), stepWork, false
		e.Order.Late += uint32(len(added))
		if len(added) > 0 {
			e.event("collected", "targets that derive from residual ones: %d", len(added))
		}
		return e.changeCutoff(func(c *peerv1.Cutoff) {
			if c.BatchUntil != 0 {
				c.BatchUntil = e.batchUntil()
			}
		})
	})
}

func (f *search) findLeasesOfBatches(in *space) error {
	if !f.has(order.Revoke) {
		return nil
	}
	for record, x := range in.Scan(mount.Leases, "") {
		held, err := f.isHeldByCreatedBatch(in, record[len(mount.Leases):], token.HolderOf(x))
		if err == nil && held {
			err = f.addLease(in, record[len(mount.Leases):], subjectOf(in, record))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// showProgress makes a residual order running in a response if the job is about to continue it. A
// caller who has just revoked the last created credential then waits for the result.
func (s *Store) showProgress(e *entry) error {
	if e.Order.State != order.Residual {
		return nil
	}
	progresses := e.CreatedEnded && e.Step == stepWork
	err := e.eachResidual(func(t *target) error {
		progresses = progresses || isCreated(t) && !s.stillWorks(e, t)
		return nil
	})
	if progresses {
		e.Order.State = order.Running
	}
	return err
}
