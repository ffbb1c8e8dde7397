package intent

import (
	"context"
	"sync/atomic"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// done is a change that is made and not confirmed yet.
type done struct {
	claim *Claim
	*step
}

// maxConfirmed is how many changes the job confirms in one transaction.
const maxConfirmed = 250

// confirmMany confirms what the workers of the job have made. While one transaction is under way
// they go on, so that the next one has all of the meantime.
func (s *Store) confirmMany(ctx context.Context, made <-chan *done, settled *atomic.Int64) {
	for first := range made {
		all := []*done{first}
		for more := true; more && len(all) < maxConfirmed; {
			select {
			case d, ok := <-made:
				if more = ok; ok {
					all = append(all, d)
				}
			default:
				more = false
			}
		}
		apart := s.confirmAll(ctx, all) != nil // somebody else has changed what one of them reads
		for _, d := range all {
			var err error
			if apart {
				err = s.confirm(ctx, d.claim.at[0], d.step)
			}
			if err == nil {
				s.confirmed(d.claim.at[0], d.step)
				settled.Add(1)
			} else if ctx.Err() == nil {
				s.host.Logger().Warn("a change outside of the cluster was made, but could not be recorded", "cause", fault.Detail(err))
			}
			d.claim.Drop()
		}
	}
}

func (s *Store) confirmAll(ctx context.Context, all []*done) error {
	_, err := domain.Try(ctx, s.host, func(tx *state.Tx) error {
		for _, d := range all {
			at := d.claim.at[0]
			in, open := tx.View.In(at.Namespace)
			if !open {
				return errGone
			}
			r, err := state.Read(tx.In(in), at.Path, new(peerv1.IntentRecord))
			if err == nil {
				err = s.made(tx.In(in), at, r, d.fence.Index, d.call)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	return err
}
