package mount

import (
	"maps"
	"slices"
	"sync"

	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// siblings implements engine.Siblings for the mount with a prefix.
type siblings struct {
	*Router
	prefix string
}

type sharedStamp struct{ epoch, table, issuers uint64 }

type sharedValue struct {
	once  sync.Once
	value any
}

func (s siblings) Self() string { return s.prefix }

func (s siblings) Shared(call *engine.Call, build func([]engine.Sibling) any) (any, error) {
	v := state.Whole(call.Tx).View
	table, err := s.Table(v)
	if err != nil {
		return nil, err
	}
	at := sharedStamp{v.Revision().Epoch, v.RevisionOf(TablePath), v.Marks()[state.Issuers]}
	shared, ok := s.shared.Get(v.Namespace(), at)
	if !ok {
		shared = new(sharedValue)
		s.shared.Put(v.Namespace(), at, shared)
	}
	shared.once.Do(func() { shared.value = build(siblingsIn(table)) })
	return shared.value, nil
}

func siblingsIn(table *Table) (all []engine.Sibling) {
	for _, path := range slices.Sorted(maps.Keys(table.ByPath)) {
		m := table.ByPath[path]
		if x509Of(m) == nil {
			continue
		}
		all = append(all, engine.Sibling{
			ID: m.Prefix, Path: path,
			Read: func(call *engine.Call) *engine.Call { return inner(call, m, state.Whole(call.Tx).View.Begin(false)) },
			Plan: func(call *engine.Call, what string) {
				engine.Plan(state.Whole(call.Tx).Below(m.Prefix), call.Now, what)
			},
		})
	}
	return all
}

// keepRevocations has the other mounts copy what the mount in call.Path has revoked or retired,
// before it is disabled. Their next maintenance would be too late.
func (s *Router) keepRevocations(call *engine.Call) error {
	tx := state.Whole(call.Tx)
	table, err := s.Table(tx.View)
	if err != nil || table.ByPath[call.Path] == nil || x509Of(table.ByPath[call.Path]) == nil {
		return err
	}
	for _, other := range siblingsIn(table) {
		if m := table.ByPath[other.Path]; other.Path != call.Path && x509Of(m).Adopt(inner(call, m, tx)) != nil {
			call.Warn("another PKI mount cannot be read, and may lose the revocations of this one") // a damaged mount must remain removable
		}
	}
	if tx.Changed() {
		s.ExemptRevocation(tx)
	}
	return nil
}
