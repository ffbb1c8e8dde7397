// Package search finds credentials by path, label and rotation status while a person types. It
// reads the index of the inventory.
package search

import (
	"context"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const defaultLimit, maxLimit = 100, 1000

// Store answers searches. Set all fields.
type Store struct {
	Mounts    *mount.Router
	Inventory *inventory.Store
}

// Domain has the route. It shows nothing that the inventory, the rotation report and lists do not,
// so it requires their permissions, and existing policies need no new rule.
func (s *Store) Domain() domain.Domain {
	route := engine.Handle(engine.Read, "search", "search the credentials of all mounts", s.search)
	route.Open = true
	return domain.Domain{Sys: []engine.Route{route.Affecting(impact.Describe)}}
}

func authorize(ctx context.Context, now time.Time) error {
	id, from := access.CallerOf(ctx), access.CalledBy(ctx).From
	if id == nil {
		return access.ErrAnonymous
	}
	if id.ACL.Decide(&policy.Question{Path: from + "sys/search", Capability: policy.Read, Now: now}).Reason == policy.Denied {
		return fault.New(fault.Denied, `permission denied: a policy denies "sys/search"`)
	}
	for _, path := range []string{"sys/inventory", "sys/rotation/report"} {
		if !id.May(policy.Read, from+path, now) {
			return fault.New(fault.Denied, "permission denied: searching requires read on %q", path)
		}
	}
	return nil
}

func (s *Store) search(ctx context.Context, call *engine.Call, in *conclavev1.FindRequest) (*conclavev1.FindResponse, error) {
	if err := authorize(ctx, call.Now); err != nil {
		return nil, err
	}
	q, err := parseQuery(in.Query)
	if err != nil {
		return nil, err
	}
	found, err := newResults(in, call.Now)
	if err != nil {
		return nil, err
	}
	v, viewer := state.Whole(call.Tx).View, inventory.ViewerOf(ctx, call.Now)
	table, err := s.Mounts.Table(v)
	if err != nil {
		return nil, err
	}
	for path, m := range table.ByPath {
		if !inventory.Indexed(m) || !q.concerns(m.Engine.Credentials.Kinds) {
			continue
		}
		t, err := s.Inventory.Table(v, m, path, call.Now)
		if err != nil {
			return nil, err
		}
		sight := viewer.SightOf(m, path)
		found.collect(&mountSearch{t, path + "/", q.in(path + "/"), sight, !q.needsStatus})
	}
	scope, err := s.Inventory.ScopeOf(v, viewer, false)
	if err != nil {
		return nil, err
	}
	out := found.response()
	for _, line := range scope.NotCovered {
		out.NotCovered = append(out.NotCovered, strings.Replace(line, "included only with --recursive", "not searched", 1))
	}
	return out, nil
}

// mountSearch is a caller's query in one mount.
type mountSearch struct {
	*inventory.Table
	// start is the path of the mount with a slash.
	start   string
	matches inventory.Selector
	sight   *inventory.Sight
	// listsSuffice says that the query tests only what a list of names shows.
	listsSuffice bool
}

// selects returns All only if the caller sees the same of all rows; see isListed.
func (m *mountSearch) selects(g *inventory.Group) inventory.Match {
	match := m.matches(g)
	if match == inventory.None {
		return match
	}
	visible := m.sight.Sees(g)
	if visible == inventory.None && m.listsSuffice {
		visible = m.sight.Lists(g)
	}
	return min(match, visible)
}

// isListed reports whether the caller may know only the paths and labels of a selected group.
func (m *mountSearch) isListed(g *inventory.Group) bool { return m.sight.Sees(g) == inventory.None }
