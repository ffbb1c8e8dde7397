package move

import (
	"cmp"
	"context"
	"slices"

	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync"
)

// leave fails if something needs the source at its path, and is otherwise rotation.Move. Core would
// reject a needed secret only after a long history is staged.
func (p *plan) leave(ctx context.Context, tx *state.Tx, source *inventory.Item) (left []string, err error) {
	if left, err = rotation.Move(tx, p.call.Now, source, p.to.Mount.Prefix+p.to.Name); err != nil {
		return nil, err
	}
	draft := tx.View.Begin(false)
	if _, err := p.run(ctx, draft, p.deletion()); err != nil {
		return nil, err
	}
	return left, cmp.Or(p.store.Variables.CheckDraft(p.call, draft), p.checkSyncs(tx, source))
}

// checkSyncs rejects a move after which a sync would delete what programs read in another store,
// and write no successor: a copy that leaves the sync, or an original, whose name no path gives.
func (p *plan) checkSyncs(tx *state.Tx, source *inventory.Item) error {
	syncs, err := secretsync.All(tx.View)
	if err != nil {
		return err
	}
	records, err := copies.RecordsOf(tx, source.Key)
	if err != nil {
		return err
	}
	moved := &inventory.Item{Mount: p.to.Mount, Name: p.to.Name}
	moved.Environment = cmp.Or(p.metadata.GetEnvironment(), p.to.Mount.Options.Inherited().Environment)
	for _, y := range syncs {
		hasOriginal := slices.ContainsFunc(records, func(r copies.Record) bool { return r.Sync == y.Name && r.WasUnmanaged })
		if y.Selects(source) && (hasOriginal || !y.Selects(moved)) {
			return fault.New(fault.Precondition, "the sync %s would delete %s in its store, where programs may read it; "+
				"use 'conclave kv copy', and delete the source when no program reads it there", y.Name, source.Path)
		}
	}
	return nil
}
