package breakglass

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/order"
)

const (
	// pagesPrefix has the targets of each order, as ORDER/NUMBER. The index of a page counts those
	// that the job is not done with.
	pagesPrefix = "core/breakglass/targets/"
	pageSize    = 100
	// pagesAtOnce are stored in a transaction, or listed in an answer.
	pagesAtOnce = 10
)

// page is some targets of an order.
type page struct {
	*peerv1.TargetPage
	path string
}

func isOpen(t *target) bool {
	return t.Shown.Status == order.Planned || t.Shown.Status == order.Waiting || t.Shown.Status == order.Residual
}

func loadPage(tx *state.Tx, path string) (page, error) {
	r, err := state.Read(tx, path, new(peerv1.TargetPage))
	return page{r, path}, err
}

func (p page) save(tx *state.Tx) error {
	var index engine.Index
	for _, t := range p.Targets {
		if isOpen(t) {
			index.Version++
		}
	}
	return state.WriteIndexed(tx, p.path, p.TargetPage, index)
}

// revise lets change look at each target of an order, then adds those that are found and new. It
// returns all targets. It can be repeated after a crash.
func (s *Store) revise(ctx context.Context, id string, found []*target, change func(root *state.View, t *target) bool) (all []*target, err error) {
	var changed []page
	n := 0
	err = domain.Read(s.Host, func(root *state.View) error {
		for path := range root.Scan(pagesPrefix+id+"/", "") {
			p, err := loadPage(root.Begin(false), path)
			if err != nil {
				return err
			}
			differs := false
			for _, t := range p.Targets {
				differs = change != nil && change(root, t) || differs
			}
			if n, all = n+1, append(all, p.Targets...); differs {
				changed = append(changed, p)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	known := keysOf(all)
	found = slices.DeleteFunc(slices.Clone(found), func(t *target) bool { return known[keyOf(t)] })
	for targets := range slices.Chunk(found, pageSize) {
		changed = append(changed, page{&peerv1.TargetPage{Targets: targets}, fmt.Sprintf("%s%s/%08d", pagesPrefix, id, n)})
		n++
	}
	for pages := range slices.Chunk(changed, pagesAtOnce) {
		if _, err := domain.Change(ctx, s.Host, func(tx *state.Tx) error { return store(tx, id, pages) }); err != nil {
			return nil, err
		}
		inject.Point("after", "pages")
	}
	return append(all, found...), nil
}

// store buffers pages with the marks by which the gate knows their targets.
func store(tx *state.Tx, id string, pages []page) error {
	for _, p := range pages {
		for _, t := range p.Targets {
			switch {
			case t.Shown.Kind != kindEntity && t.Shown.Kind != kindWrapped:
			case t.Shown.Status == order.Skipped:
				tx.Delete(cutoff.Mark(id, t.Record))
			default:
				tx.Put(cutoff.Mark(id, t.Record), new(engine.Record))
			}
		}
		if err := p.save(tx); err != nil {
			return err
		}
	}
	return nil
}

func countsOf(targets []*target) (counts []*conclavev1.OrderCount) {
	for _, t := range targets {
		counts = recount(counts, t.Shown, 1)
	}
	return counts
}

// recount adds a target to counts that are in order, or takes it away.
func recount(counts []*conclavev1.OrderCount, t *conclavev1.OrderTarget, by int) []*conclavev1.OrderCount {
	i, found := slices.BinarySearchFunc(counts, t, func(c *conclavev1.OrderCount, t *conclavev1.OrderTarget) int {
		return cmp.Or(compareKinds(c.Kind, t.Kind), strings.Compare(c.Status, t.Status))
	})
	if !found {
		counts = slices.Insert(counts, i, &conclavev1.OrderCount{Kind: t.Kind, Status: t.Status})
	}
	if counts[i].Count += uint32(by); counts[i].Count == 0 {
		return slices.Delete(counts, i, i+1)
	}
	return counts
}

func listTargets(_ context.Context, call *engine.Call, in *conclavev1.OrderTargetsRequest) (*conclavev1.OrderTargets, error) {
	e, err := named(call)
	if err != nil {
		return nil, err
	}
	if e.Step == stepStage {
		return nil, fault.New(fault.Unavailable, "the targets of the order are still being stored; try again in a moment")
	}
	// A target's key is the name of its stored page and its place there, as in 00000002/00000017.
	type keyed struct {
		key    string
		target *conclavev1.OrderTarget
	}
	var found []keyed
	limit, prefix := uint32(pagesAtOnce*pageSize), pagesPrefix+e.said.Id+"/"
	limit = min(cmp.Or(in.Limit, limit), limit)
	first, _, _ := strings.Cut(in.After, "/")
	for name := range e.tx.Below(prefix).Scan("", "") {
		if name < first {
			continue
		}
		p, err := loadPage(e.tx, prefix+name)
		if err != nil {
			return nil, err
		}
		for i, t := range p.Targets {
			if key := fmt.Sprintf("%s/%08d", name, i); key > in.After {
				found = append(found, keyed{key, t.Shown})
			}
		}
		if len(found) > int(limit) {
			break
		}
	}
	out := new(conclavev1.OrderTargets)
	found, out.NextAfter = engine.Page(found, in.After, limit, func(k keyed) string { return k.key })
	for _, k := range found {
		out.Targets = append(out.Targets, k.target)
	}
	return out, nil
}
