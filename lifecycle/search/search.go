// Package search finds credentials by path, label and rotation status while a person types.
//
// The inventory decrypts a record for each entry, which is too slow for that. A node therefore
// builds an index of a mount at its first search, and updates it from the change feed at each
// later one. The index holds no values, and is dropped when its namespace is sealed.
package search

import (
	"context"
	"maps"
	"strings"
	"sync"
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

// Store answers searches. Make it with New.
type Store struct {
	host      domain.Host
	mounts    *mount.Router
	inventory *inventory.Store

	mu sync.Mutex
	// indexes are by the prefix of their mount.
	indexes map[state.Key]*index
}

// New returns a store.
func New(host domain.Host, mounts *mount.Router, entries *inventory.Store) *Store {
	return &Store{host: host, mounts: mounts, inventory: entries, indexes: map[state.Key]*index{}}
}

// Domain has the route. It shows nothing that the inventory, the rotation report and lists do not,
// so it requires their permissions, and existing policies need no new rule.
func (s *Store) Domain() domain.Domain {
	route := engine.Handle(engine.Read, "search", "search the credentials of all mounts", s.search)
	route.Open = true
	return domain.Domain{Sys: []engine.Route{route.Affecting(impact.Describe)}, Keep: func(open func(string) bool) {
		s.forget(func(key state.Key) bool { return !open(key.Namespace) })
	}}
}

func (s *Store) forget(gone func(state.Key) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.indexes, func(key state.Key, _ *index) bool { return gone(key) })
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
	table, err := s.mounts.Table(v)
	if err != nil {
		return nil, err
	}
	s.forget(func(key state.Key) bool { return key.Namespace == v.Namespace() && !s.mounts.Has(v, key.Path) })
	for path, m := range table.ByPath {
		if c := m.Engine.Credentials; !m.Secrets() || c == nil || c.Scan == nil || !q.concerns(c.Kinds) {
			continue
		}
		sight := viewer.SightOf(m, path)
		prefixes := sight.Prefixes()
		if len(prefixes) == 0 {
			continue
		}
		rows, err := s.rowsOf(v.Key(m.Prefix), path, call.Now)
		if err != nil {
			return nil, err
		}
		for _, prefix := range prefixes {
			collect(found, rows, path, prefix, q, sight)
		}
	}
	scope, err := s.inventory.ScopeOf(v, viewer, false)
	if err != nil {
		return nil, err
	}
	out := found.response()
	for _, line := range scope.NotCovered {
		out.NotCovered = append(out.NotCovered, strings.Replace(line, "included only with --recursive", "not searched", 1))
	}
	return out, nil
}

func collect(found *results, rows []*row, mount, prefix string, q *query, sight *inventory.Sight) {
	sees := sight.Below(prefix)
	for _, r := range below(rows, mount+"/"+prefix) {
		if !q.matches(r) {
			continue
		}
		if name := r.path[len(mount)+1:]; sees(name, r.pinned) {
			found.add(r)
		} else if !q.needsStatus && sight.Lists(name) {
			found.add(&row{path: r.path, labels: r.labels})
		}
	}
}
