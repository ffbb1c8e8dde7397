package domain

import (
	"context"

	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
)

// maxRaces bounds how often a change is computed again because somebody else was faster.
const maxRaces = 20

// Read calls do with the root namespace as this node has it, while the keys are in use.
func Read(host Host, do func(root *state.View) error) error {
	done, err := host.Use()
	if err != nil {
		return err
	}
	defer done()
	root, err := host.View()
	if err != nil {
		return err
	}
	return do(root)
}

// Change commits what do buffers in a transaction of the root namespace, and reports whether there
// was something to commit. If a record changes that do has read, it is called again. The keys are
// not in use while the cluster decides, so a leader without a majority can be sealed.
func Change(ctx context.Context, host Host, do func(tx *state.Tx) error) (committed bool, err error) {
	for range maxRaces {
		var txn fsm.Txn
		err := Read(host, func(root *state.View) error {
			tx := root.Begin(true)
			err := do(tx)
			if err == nil {
				err = tx.Refused()
			}
			if err == nil && tx.Changed() {
				txn = tx.Txn()
			}
			return err
		})
		if err != nil || len(txn.Changes) == 0 {
			return false, err
		}
		verdict, err := host.Node().Propose(ctx, txn)
		if err != nil || verdict.Committed() {
			return err == nil, err
		}
	}
	return false, ErrMoved
}

// ChangeIn is Change in the namespace with an id. It does nothing while the node or the namespace
// is sealed, or if the namespace is gone.
func ChangeIn(ctx context.Context, host Host, namespace string, do func(tx *state.Tx) error) (committed bool, err error) {
	committed, err = Change(ctx, host, func(tx *state.Tx) error {
		if in, open := tx.View.In(namespace); open {
			return do(tx.In(in))
		}
		return nil
	})
	if err == state.ErrSealed {
		return false, nil
	}
	return committed, err
}
