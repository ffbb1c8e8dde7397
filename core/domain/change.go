package domain

import (
	"context"

	"github.com/conclave-secrets/conclave/core/precedence"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Domains commit only through this file. A transaction is computed and encrypted while the keys are
// in use, and proposed after they are released, so a leader without a quorum can be sealed. Callers
// must not hold the keys themselves, and must not expect to have them after a commit.

// ErrConflict says that nothing was committed, because a record changed after it was read.
var ErrConflict = fault.New(fault.Unavailable, "the leader or a record changed during the request; try again")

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
// was something to commit. If a record changes that do has read, do is called again. The audit
// events and effects of the transaction follow its commit, so an error can accompany a commit.
func Change(ctx context.Context, host Host, do func(tx *state.Tx) error) (committed bool, err error) {
	w := host.Writer()
	defer w.Leave()
	for range maxRaces {
		revision, err := try(ctx, host, &w, func(tx *state.Tx) error {
			if err := do(tx); err != nil {
				return err
			}
			return tx.Refused()
		})
		if err != ErrConflict {
			return revision != 0, err
		}
		if err := w.Wait(ctx); err != nil {
			return false, err
		}
	}
	return false, ErrMoved
}

// Try is one attempt of Change, for callers that must not run twice or that need the revision. The
// revision is 0 unless something was committed. A change that a follower cluster may not make is a
// conflict.
func Try(ctx context.Context, host Host, do func(tx *state.Tx) error) (revision uint64, err error) {
	w := host.Writer()
	defer w.Leave()
	return try(ctx, host, &w, do)
}

func try(ctx context.Context, host Host, w *precedence.Writer, do func(tx *state.Tx) error) (revision uint64, err error) {
	var tx *state.Tx
	revision, err = tryTxn(ctx, host, w, func(root *state.View) (fsm.Txn, error) {
		tx = root.Begin(true)
		if err := do(tx); err != nil || !tx.Changed() {
			return fsm.Txn{}, err
		}
		if err := host.Finish(ctx, tx); err != nil {
			return fsm.Txn{}, err
		}
		return tx.Txn(), nil
	})
	if revision == 0 {
		return 0, err
	}
	return revision, host.AfterCommit(ctx, tx)
}

// TryTxn is Try for changes that are already encrypted, such as replicated records.
func TryTxn(ctx context.Context, host Host, build func(root *state.View) (fsm.Txn, error)) (revision uint64, err error) {
	w := host.Writer()
	defer w.Leave()
	return tryTxn(ctx, host, &w, build)
}

func tryTxn(ctx context.Context, host Host, w *precedence.Writer, build func(root *state.View) (fsm.Txn, error)) (revision uint64, err error) {
	var txn fsm.Txn
	err = Read(host, func(root *state.View) (err error) {
		txn, err = build(root)
		return err
	})
	if err != nil || len(txn.Changes) == 0 {
		return 0, err
	}
	return revisionOf(w.Propose(ctx, host.Node(), txn))
}

// SwapOpen replaces a record of the open area if it still has a revision. A nil value removes the
// record. It needs no keys, so it also works on a sealed leader.
func SwapOpen(ctx context.Context, host Host, path string, revision uint64, value []byte) error {
	name := fsm.Open(path)
	return CommitOpen(ctx, host, fsm.Txn{Guards: []fsm.Guard{{Name: name, Revision: revision}}, Changes: []fsm.Change{{Name: name, Value: value}}})
}

// CommitOpen is SwapOpen for several records.
func CommitOpen(ctx context.Context, host Host, txn fsm.Txn) error {
	_, err := revisionOf(host.Node().Propose(ctx, txn))
	return err
}

func revisionOf(verdict fsm.Verdict, err error) (uint64, error) {
	switch {
	case err != nil:
		return 0, err
	case !verdict.Committed():
		return 0, ErrConflict
	}
	return verdict.Revision, nil
}

// IgnoreTransient drops ErrConflict and the error of a sealed node. It is for jobs that find
// unfinished work again in their next round.
func IgnoreTransient(err error) error {
	if err == ErrConflict || err == state.ErrSealed {
		return nil
	}
	return err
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
