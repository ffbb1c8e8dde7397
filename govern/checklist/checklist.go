// Package checklist computes the nine steps of a rollout from the state of all namespaces.
package checklist

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/auditlog/auditsink"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/govern/effective"
	"github.com/conclave-secrets/conclave/govern/findings"
	"github.com/conclave-secrets/conclave/govern/machine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// quickSecrets is how many secrets are checked on every request.
	quickSecrets = 2000
	// The leader first checks after firstCheck, and then after each interval.
	firstCheck, interval = time.Minute, 5 * time.Minute
)

// Store computes the checklist. Set all exported fields.
type Store struct {
	Host      domain.Host
	Effective *effective.Store
	Inventory *inventory.Store
	Machines  *machine.Store
	Sinks     *auditsink.Store

	last atomic.Pointer[result]
}

// result is a checklist, and what it was computed from.
type result struct {
	*conclavev1.Checklist
	secrets    int
	namespaces []string
}

// Domain has the route, and the job that keeps the metrics current.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{
		Metrics: s,
		Sys: engine.Administering(impact.Neutral, domain.ForOperators(engine.Handle(engine.Read, "checklist", "show the security checklist", s.read).ByLeader().
			Affecting(impact.Describe))...),
		JobsWhileHeld: []cluster.Job{{Name: "checklist", Run: s.run}},
		Keep: func(open func(string) bool) {
			if r := s.last.Load(); r != nil && slices.ContainsFunc(r.namespaces, func(id string) bool { return !open(id) }) {
				s.last.Store(nil)
			}
		},
	}
}

func (s *Store) read(ctx context.Context, call *engine.Call, in *conclavev1.ChecklistRequest) (*conclavev1.Checklist, error) {
	if !findings.HasSudo(ctx, call.Now) {
		return nil, fault.New(fault.Denied, `permission denied: the checklist counts findings, so it also requires sudo on "sys/findings"`)
	}
	if r := s.last.Load(); r != nil && !in.Fresh && r.secrets > quickSecrets && call.Now.Sub(r.Time.AsTime()) < 2*interval {
		return r.Checklist, nil
	}
	nodes, err := engine.Ask(ctx, call, "nodes", s.askNodes)
	if err != nil {
		return nil, err
	}
	return s.compute(state.Whole(call.Tx).View, call.Now, nodes)
}

// observed is what only the nodes themselves know.
type observed struct {
	sinks    *conclavev1.AuditSinkList
	networks *machine.Seen
}

func (s *Store) askNodes(ctx context.Context) (o observed, err error) {
	var asking sync.WaitGroup
	asking.Go(func() { o.networks = s.Machines.Gather(ctx) })
	o.sinks, err = s.Sinks.Status(ctx)
	asking.Wait()
	return o, err
}

// check is the input of the steps.
type check struct {
	*Store
	*effective.Graph
	observed
	root *state.View
	// secrets counts those with a readable version.
	secrets int
}

func (s *Store) compute(root *state.View, now time.Time, nodes observed) (*conclavev1.Checklist, error) {
	g, err := s.Effective.Graph(root, now)
	if err != nil {
		return nil, err
	}
	secrets, _, err := g.Tally(func(engine.Labels) bool { return true }, 0)
	if err != nil {
		return nil, err
	}
	c := &check{s, g, nodes, root, secrets}
	r := &result{Checklist: &conclavev1.Checklist{Time: timestamppb.New(now)}, secrets: secrets}
	for _, d := range definitions {
		out, err := d.evaluate(c)
		if err != nil {
			return nil, err
		}
		if r.Steps = append(r.Steps, out); out.Done {
			r.Done++
		}
	}
	for _, in := range g.Spaces {
		r.namespaces = append(r.namespaces, in.Namespace())
		if err := c.suggest(r.Checklist, in.View, strings.TrimSuffix(in.Prefix, "/")); err != nil {
			return nil, err
		}
	}
	s.last.Store(r)
	return r.Checklist, nil
}

func (s *Store) run(ctx context.Context, _ uint64) error {
	defer s.last.Store(nil)
	for pause := firstCheck; sleep.About(ctx, pause); pause = interval {
		if err := domain.IgnoreTransient(s.refresh(ctx)); err != nil && ctx.Err() == nil {
			s.last.Store(nil)
			s.Host.Logger().Warn("cannot compute the security checklist", "cause", fault.Detail(err))
		}
	}
	return nil
}

func (s *Store) refresh(ctx context.Context) error {
	nodes, err := s.askNodes(ctx)
	if err != nil {
		return err
	}
	err = domain.Read(s.Host, func(root *state.View) error {
		_, err := s.compute(root, s.Host.Node().Now(), nodes)
		return err
	})
	return cmp.Or(err, s.Machines.Remember(ctx, nodes.networks))
}
