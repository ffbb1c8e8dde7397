package readers

import (
	"context"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

func (s *Store) signOff(ctx context.Context, call *engine.Call, _ *conclavev1.SignOffRequest) (*conclavev1.SignOffResponse, error) {
	secret, _, err := s.secretOf(ctx, call, false)
	if err != nil {
		return nil, err
	}
	tx, who := state.Whole(call.Tx), access.CallerOf(ctx)
	r, err := load(tx, secret, call.Now)
	if err != nil {
		return nil, err
	}
	depart(r, callerID(who, call), call.Now)
	return new(conclavev1.SignOffResponse), store(tx, secret, r, call.Now)
}

// depart removes a reader, and remembers when. Nodes report reads seconds later, and again from
// their audit logs after a restart, which would otherwise list the reader again.
func depart(r *peerv1.ReadersRecord, id string, now time.Time) {
	same := func(x *peerv1.Reader) bool { return x.Id == id }
	r.Readers = slices.DeleteFunc(r.Readers, same)
	r.Departed = slices.Insert(slices.DeleteFunc(r.Departed, same), 0, &peerv1.Reader{Id: id, Last: now.Unix()})
	r.Departed = r.Departed[:min(len(r.Departed), Most)]
}

// rejoins reports whether a read or confirmation lists a reader that is not listed now. A read from
// before the reader signed off does not.
func rejoins(r *peerv1.ReadersRecord, seen *peerv1.Reader) bool {
	i := slices.IndexFunc(r.Departed, func(x *peerv1.Reader) bool { return x.Id == seen.Id })
	if i < 0 {
		return true
	}
	if !seen.Confirms && seen.Last <= r.Departed[i].Last {
		return false
	}
	r.Departed = slices.Delete(r.Departed, i, i+1)
	return true
}
