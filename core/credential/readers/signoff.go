package readers

import (
	"context"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (s *Store) signOff(ctx context.Context, call *engine.Call, in *conclavev1.SignOffRequest) (*conclavev1.SignOffResponse, error) {
	secret, _, err := s.secretAt(ctx, call, call.Path, false)
	if fault.Is(err, fault.Denied) && s.hasConfirmed(ctx, call, secret, in.Instance) {
		err = nil
	}
	if err != nil {
		return nil, err
	}
	tx := state.Whole(call.Tx)
	r, err := load(tx, secret, call.Now)
	if err != nil {
		return nil, err
	}
	caller := s.caller(ctx, call)
	if own := identityOf(caller) + "/" + in.Instance; in.Instance != "" && tx.View.RevisionOf(InstancesPrefix+own) != 0 {
		leaveShared(r, caller, in.Instance)
		return new(conclavev1.SignOffResponse), store(tx, secret, r, call.Now)
	}
	unnamed, err := rename(caller, in.Instance)
	if err != nil {
		return nil, err
	}
	if depart(r, caller); unnamed != nil {
		depart(r, unnamed)
	}
	return new(conclavev1.SignOffResponse), store(tx, secret, r, call.Now)
}

// leaveShared withdraws what a program confirmed before it became an instance. A released client
// can be the same reader, which is therefore untracked. See Census.Complete.
func leaveShared(r *peerv1.ReadersRecord, caller *peerv1.Reader, instance string) {
	for _, x := range r.Readers {
		switch {
		case x.SignedOff != 0:
		case x.Id == namedID(caller.Id, instance):
			x.SignedOff = caller.Last
		case x.Id == caller.Id:
			if x.SignedOff, x.Untracked = caller.Last, true; x.Kind != Person {
				r.UntrackedVersion = max(r.UntrackedVersion, x.Version)
			}
		}
	}
}

// hasConfirmed reports whether the caller has confirmed a version of a secret. A program loses the
// grant of a removed reference before it can stop using the target.
func (s *Store) hasConfirmed(ctx context.Context, call *engine.Call, secret, instance string) bool {
	if secret == "" {
		return false
	}
	caller := s.caller(ctx, call)
	if caller.Kind == Instance && instance != "" {
		caller.Id = namedID(caller.Id, instance)
	}
	r, err := load(state.Whole(call.Tx), secret, call.Now)
	return err == nil && slices.ContainsFunc(r.Readers, func(x *peerv1.Reader) bool { return x.Id == caller.Id && x.Confirms && x.SignedOff == 0 })
}

// depart notes that a reader signed off. The reader stays in the record: an order must still find
// it, and a read that its node reports later must not make it current again.
func depart(r *peerv1.ReadersRecord, caller *peerv1.Reader) {
	i := slices.IndexFunc(r.Readers, func(x *peerv1.Reader) bool { return x.Id == caller.Id && x.Instance == "" })
	if i < 0 {
		caller.Received = encodeVersions(nil)
		i, r.Readers = len(r.Readers), append(r.Readers, caller)
	}
	x := r.Readers[i]
	x.Untracked = false
	x.SignedOff, x.Confirms = caller.Last, x.Confirms && x.Kind != Person // see Restarting
}
