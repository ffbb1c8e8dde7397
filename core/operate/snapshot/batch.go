package snapshot

import (
	"context"
	"strings"

	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A transaction of a restore has at most so many steps, or about so many bytes of values.
const (
	batchSteps = 500
	batchBytes = 1 << 20
)

var (
	errFull   = fault.New(fault.Exhausted, "the disks of too many nodes are full: free space and run the restore again; see 'conclave operator status'")
	errClosed = fault.New(fault.Precondition, "a namespace was sealed or deleted during the restore; run the restore again")
)

// batch gathers the writes of a restore into transactions. A step runs again if a record changes
// that it has read. Without commit nothing is written.
type batch struct {
	commit func(ctx context.Context, do func(*state.Tx) error) error
	steps  []step
	size   int
}

type step struct {
	namespace string
	do        func(*state.Tx) error
}

// add queues a step that writes about size bytes in the namespace with an ID.
func (b *batch) add(ctx context.Context, namespace string, size int, do func(*state.Tx) error) error {
	if b.commit == nil {
		return nil
	}
	if b.size+size > batchBytes || len(b.steps) == batchSteps {
		if err := b.flush(ctx); err != nil {
			return err
		}
	}
	b.steps, b.size = append(b.steps, step{namespace, do}), b.size+size
	return nil
}

func (b *batch) flush(ctx context.Context) error {
	steps := b.steps
	if b.steps, b.size = nil, 0; len(steps) == 0 {
		return ctx.Err()
	}
	return b.run(ctx, steps)
}

// run commits steps. If clients keep changing what they read, fewer steps at once get through.
func (b *batch) run(ctx context.Context, steps []step) error {
	err := b.commit(ctx, func(tx *state.Tx) error {
		for _, s := range steps {
			v, open := tx.View.In(s.namespace)
			if !open {
				return errClosed
			}
			in := tx.In(v)
			in.Guard(mount.TablePath)
			if err := s.do(in); err != nil {
				return err
			}
		}
		return nil
	})
	if half := len(steps) / 2; err == domain.ErrMoved && half > 0 {
		if err = b.run(ctx, steps[:half]); err == nil {
			err = b.run(ctx, steps[half:])
		}
	}
	return err
}

// change commits a transaction of the root namespace, if the disks have room for it.
func (s *Store) change(ctx context.Context, do func(*state.Tx) error) error {
	if s.full() {
		return errFull
	}
	_, err := domain.Change(ctx, s.Host, do)
	return err
}

func (s *Store) full() bool { return s.Full != nil && s.Full() }

// at returns the view of a namespace of the cluster, by its path.
func (s *Store) at(namespace string) (*state.View, error) {
	at, err := s.chain(namespace)
	if err == nil && at.Closed != nil {
		err = at.Closed
	}
	if err != nil {
		return nil, err
	}
	return at.View(), nil
}

func (s *Store) chain(namespace string) (*state.Chain, error) {
	root, err := s.Host.View()
	if err != nil {
		return nil, err
	}
	return state.Within(root, strings.TrimSuffix(namespace, "/"))
}
