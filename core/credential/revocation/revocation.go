// Package revocation keeps revoked certificates revoked when the cluster loses writes.
//
// After a restore or a forced promotion, a mount that issues certificates may lack its latest
// revocations. A new list would make those certificates valid again, so the mount is held: see
// mount.Mount.Held. The routes of this package replay the revocations, or accept their loss.
package revocation

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// Store serves the routes below sys/revocations.
type Store struct {
	Host      domain.Host
	Mounts    *mount.Router
	Inventory *inventory.Store
}

// Domain has the routes and the alarm.
func (s *Store) Domain() domain.Domain {
	routes := []engine.Route{
		engine.Handle(engine.Read, "revocations", "list the mounts that may have lost revocations", s.list),
		engine.Handle(engine.Write, "revocations/replay/*", "replay the revocations that a mount has lost", s.replay).WithAccess(impact.Withdraws),
		engine.Handle(engine.Write, "revocations/accept/*", "publish a mount's revocation lists without a replay", s.accept).Freeing().WithAccess(impact.Grants),
	}
	for i := range routes {
		routes[i].Sudo = true
	}
	return domain.Domain{Sys: engine.Administering(impact.Neutral, routes...), JobsWhileHeld: []cluster.Job{{Name: "revocation-alarm", Run: s.watch}}}
}

// heldIn returns the paths of the held mounts in a namespace.
func (s *Store) heldIn(v *state.View) (paths []string, table *mount.Table, err error) {
	if table, err = s.Mounts.Table(v); err != nil {
		return nil, nil, err
	}
	for path := range maps.Keys(table.ByPath) {
		if m := table.ByPath[path]; m.Authority() != nil && m.Held(v.Begin(false)) {
			paths = append(paths, path)
		}
	}
	return paths, table, nil
}

func (s *Store) list(ctx context.Context, call *engine.Call, in *conclavev1.HeldMountsRequest) (*conclavev1.HeldMounts, error) {
	scope, err := s.Inventory.ScopeOf(state.Whole(call.Tx).View, inventory.ViewerOf(ctx, call.Now), in.Recursive)
	if err != nil {
		return nil, err
	}
	out := &conclavev1.HeldMounts{NotCovered: scope.NotCovered}
	if out.Namespace, err = scope.Spaces[0].Path(); err != nil {
		return nil, err
	}
	for _, space := range scope.Spaces {
		paths, table, err := s.heldIn(space.View)
		if err != nil {
			return nil, err
		}
		namespace, err := space.Path()
		if err != nil {
			return nil, err
		}
		for _, at := range paths {
			out.Mounts = append(out.Mounts, &conclavev1.HeldMounts_Mount{
				Path: at, Type: table.ByPath[at].Engine.Type, Namespace: namespace, Child: strings.TrimSuffix(space.Prefix, "/"),
			})
		}
	}
	key := func(m *conclavev1.HeldMounts_Mount) string { return path.Join(m.Child, m.Path) }
	slices.SortFunc(out.Mounts, func(a, b *conclavev1.HeldMounts_Mount) int { return strings.Compare(key(a), key(b)) })
	out.Mounts, out.NextAfter = engine.Page(out.Mounts, in.After, in.Limit, key)
	return out, nil
}

// mountOf returns the mount that a request names, and a call to it.
func (s *Store) mountOf(call *engine.Call) (*mount.Mount, *engine.Call, error) {
	tx := state.Whole(call.Tx)
	m, rest := s.Mounts.Of(tx.View, call.Path)
	if m == nil || rest != "" || m.Authority() == nil {
		return nil, nil, fault.New(fault.NotFound, "no PKI or SSH secrets engine is mounted at this path; see 'conclave operator revocations list'")
	}
	inside := m.Call(tx, call.Now)
	inside.Cache = call.Cache
	guard.Revocation.Exempt(tx)
	return m, inside, nil
}

func release(m *mount.Mount, inside *engine.Call) error {
	m.Release(state.Whole(inside.Tx))
	return m.Authority().Republish(inside)
}

func (s *Store) accept(_ context.Context, call *engine.Call, in *conclavev1.AcceptLostRevocationsRequest) (*conclavev1.Nothing, error) {
	if err := inventory.CheckReason(in.Reason); err != nil {
		return nil, err
	}
	m, inside, err := s.mountOf(call)
	if err != nil {
		return nil, err
	}
	if !m.Held(state.Whole(call.Tx)) {
		return nil, fault.New(fault.Precondition, "the mount publishes its revocation lists already")
	}
	return new(conclavev1.Nothing), release(m, inside)
}

const alarmID = "revocations-held"

func (s *Store) watch(ctx context.Context, _ uint64) error {
	defer s.Host.Node().Alarm(alarmID, "")
	for ok := true; ok; ok = sleep.About(ctx, 5*time.Second) {
		held := 0
		_ = domain.Read(s.Host, func(root *state.View) error { // a sealed node has nothing to report
			for in := range root.Namespaces() {
				paths, _, _ := s.heldIn(in)
				held += len(paths)
			}
			return nil
		})
		text := ""
		if held > 0 {
			text = fmt.Sprintf("mounts that publish no CRL or KRL, because they may have lost revocations: %d; see 'conclave operator revocations list'", held)
		}
		s.Host.Node().Alarm(alarmID, text)
	}
	return nil
}
