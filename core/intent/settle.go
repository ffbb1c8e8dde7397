package intent

import (
	"cmp"
	"context"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// step is one attempt at a change.
type step struct {
	change func(context.Context, engine.Fence) error
	fence  engine.Fence
	left   time.Duration
	// creates says that the change can be undone.
	creates bool
	kind    string
}

// errGone says that there is no such intent: another leader has settled it.
var errGone = fault.New(fault.Unknown, "the leader has changed meanwhile, and what was to be made may have been taken back; try again")

// settle makes the change and commits that it is made. Wanted says that somebody waits for what it
// creates: without that it is undone.
func (s *Store) settle(ctx context.Context, at state.Key, wanted bool) error {
	made, err := s.make(ctx, at, wanted)
	if err != nil {
		return err
	}
	if err := s.confirm(ctx, at, made.fence.Index); err != nil {
		return fault.Wrap(err, fault.Unknown, "the change is made, but not recorded yet: read before you repeat it (%s)", fault.From(err).Msg)
	}
	inject.Point("confirmed", made.kind)
	return nil
}

// make makes the change, and returns what is to be confirmed.
func (s *Store) make(ctx context.Context, at state.Key, wanted bool) (made *step, err error) {
	next, err := s.prepare(ctx, at, wanted)
	if err == errUnsaved {
		if err = s.save(ctx, at); err == nil {
			next, err = s.prepare(ctx, at, wanted)
		}
	}
	if err != nil {
		return nil, err
	}
	limit, cancel := context.WithTimeout(ctx, next.left)
	defer cancel()
	inject.Point("prepared", next.kind)
	if err := next.change(limit, next.fence); err != nil {
		if next.creates {
			s.host.Logger().Warn("a change outside of the cluster has failed and is undone", "cause", fault.Detail(err))
			// Whoever waits may be gone. The record says that it is to be undone, and the job does
			// the rest.
			after, cancel := context.WithTimeout(context.WithoutCancel(ctx), Patience)
			defer cancel()
			if undone := s.giveUp(after, at, fault.Is(err, fault.AlreadyExists)); undone != nil {
				return nil, undone
			}
			return nil, fault.Wrap(err, fault.Precondition, "nothing was created: %s", reason(err))
		}
		return nil, fault.Wrap(err, fault.Unknown, "the change is not made yet, and the cluster keeps trying: %s", reason(err))
	}
	inject.Point("changed", next.kind)
	return next, nil
}

// reason is what callers hear of an error of the target. One without a kind is for the log alone.
func reason(err error) string {
	if f := fault.From(err); f.Kind != fault.Internal {
		return f.Msg
	}
	return "the log of the leader has the cause"
}

// giveUp commits that what an intent creates is to be undone. If that is somebody else's, only the
// records go.
func (s *Store) giveUp(ctx context.Context, at state.Key, theirs bool) error {
	if theirs {
		return s.change(ctx, at, func(tx *state.Tx, r *peerv1.IntentRecord) error {
			undone, err := undo(tx, r)
			if err != nil {
				return err
			}
			undone.Once = true // and nothing is taken back
			return s.made(tx, at, undone, tx.View.RevisionOf(at.Path))
		})
	}
	done, err := s.host.Use()
	if err != nil {
		return err
	}
	defer done()
	if _, _, err = s.take(ctx, at, false); err == errGone { // there was nothing to take back
		return nil
	}
	return err
}

// prepare reads what the change needs, with the keys in use.
func (s *Store) prepare(ctx context.Context, at state.Key, wanted bool) (*step, error) {
	done, err := s.host.Use()
	if err != nil {
		return nil, err
	}
	defer done()
	r, fence, err := s.take(ctx, at, wanted)
	if err != nil {
		return nil, err
	}
	v, err := s.view(at)
	if err != nil {
		return nil, err
	}
	if v.RevisionOf(at.Path) != fence.Index { // another leader makes its own attempt already
		return nil, errGone
	}
	m := s.mounts.ByPrefix(v, mountOf(at.Path))
	if m == nil || m.Engine.Effects[r.Intent.Kind] == nil {
		return nil, fault.New(fault.Internal, "no engine knows how to make the change %q", r.Intent.Kind)
	}
	now := s.host.Node().Now()
	next := &step{fence: fence, left: time.UnixMilli(r.Until).Sub(now), creates: creates(r), kind: r.Intent.Kind}
	call := &engine.Call{Now: now, Options: m.Options, Tx: v.Begin(false).Below(m.Prefix)}
	if lease := cmp.Or(r.Lease, r.Renews); lease != "" {
		x := v.Index(lease)
		if x == nil { // it has ended, and so nobody may be told that it goes on
			next.change = func(context.Context, engine.Fence) error { return nil }
			return next, nil
		}
		call.Expires = time.Unix(x.Expires, 0)
	}
	next.change, err = m.Engine.Effects[r.Intent.Kind](call, r.Intent.Data)
	return next, err
}

// errUnsaved says that no archive has the new values of an intent yet.
var errUnsaved = fault.New(fault.Unavailable, "an archive of the cluster has to be saved before this change is made")

// save has an archive saved that knows an intent, and notes that in it.
func (s *Store) save(ctx context.Context, at state.Key) error {
	if err := s.archives.Save(ctx); err != nil {
		return fault.Wrap(err, fault.Unknown, "nothing has changed at the target yet, since no archive of the cluster could be saved before; the cluster keeps trying: %s", reason(err))
	}
	return s.change(ctx, at, func(tx *state.Tx, r *peerv1.IntentRecord) error {
		inject.Point("saved", r.Intent.Kind)
		r.Backup, r.Until = false, 0
		return state.Write(tx, at.Path, r, 0)
	})
}

// take returns the record of an intent that stands for the coming attempt, and its fence. But for
// the first attempt it is written anew: so its revision, which is in the fence, is higher than that
// of any attempt before, and Late says until when one of those may still take effect.
func (s *Store) take(ctx context.Context, at state.Key, wanted bool) (r *peerv1.IntentRecord, fence engine.Fence, err error) {
	v, err := s.view(at)
	if err != nil {
		return nil, fence, err
	}
	fence = engine.Fence{Epoch: v.Revision().Epoch, Index: v.RevisionOf(at.Path), Term: v.Term(), Promoted: state.PromotedIn(v.Position())}
	if _, fence.Paired = v.Open(state.OpenPaired); fence.Paired || fence.Promoted != 0 {
		fence.Origin = state.Origin(v.State())
	}
	if err := v.Passive(); err != nil {
		return nil, fence, fault.Wrap(err, fault.Unknown, "the change is recorded, and whichever cluster serves next may make it: %v", err)
	}
	tx, now := v.Begin(true), s.host.Node().Now()
	r, err = state.Read(tx, at.Path, new(peerv1.IntentRecord))
	if err == nil && r.Intent == nil {
		err = errGone
	}
	if err != nil {
		return nil, fence, err
	}
	if r.Backup {
		return nil, fence, errUnsaved
	}
	if s.isFresh(at, fence) && (wanted || !creates(r)) && now.Add(Patience/2).UnixMilli() < r.Until {
		return r, fence, nil
	}
	if late := time.UnixMilli(r.Late); r.Until == 0 && now.Before(late) {
		s.restFor(at, late.Sub(now))
		err := fault.New(fault.Unavailable, "an earlier attempt at this change may still take effect; try again in %v", late.Sub(now).Round(time.Second))
		err.After = late.Sub(now)
		return nil, fence, err
	}
	if r.Made {
		tx.Delete(at.Path)
		_, err = s.commit(ctx, tx)
		return nil, fence, cmp.Or(err, error(errGone))
	}
	r.Late, r.Until = max(r.Late, r.Until), now.Add(Patience).UnixMilli()
	if creates(r) && !wanted {
		if r, err = undo(tx, r); err != nil {
			return nil, fence, err
		}
		if r.Intent.GetKind() == "" { // there is nothing to take back
			tx.Delete(at.Path)
			_, err = s.commit(ctx, tx)
			return nil, fence, cmp.Or(err, error(errGone))
		}
	}
	if err = state.Write(tx, at.Path, r, 0); err == nil {
		fence.Index, err = s.commit(ctx, tx)
	}
	return r, fence, err
}

// creates reports whether a change is undone if nobody gets the answer to it.
func creates(r *peerv1.IntentRecord) bool { return r.Lease != "" && !r.Answered }

// undo turns the creation of something into its end, and removes what would promise or show it.
func undo(tx *state.Tx, r *peerv1.IntentRecord) (*peerv1.IntentRecord, error) {
	lease, err := state.Read(tx, r.Lease, new(peerv1.LeaseRecord))
	if err != nil {
		return nil, err
	}
	tx.Delete(r.Lease)
	if r.Answer != "" {
		tx.Delete(r.Answer)
	}
	_, ended, _ := strings.Cut(strings.TrimPrefix(r.Lease, mount.Leases), "/")
	return &peerv1.IntentRecord{Intent: lease.End, Until: r.Until, Late: r.Late, Ended: ended}, nil
}

// isFresh reports whether nobody has tried the change yet. Asked once, it is not fresh any more.
func (s *Store) isFresh(at state.Key, f engine.Fence) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	fresh, ok := s.fresh[at]
	delete(s.fresh, at)
	return ok && fresh == committed{f.Term, f.Index}
}

// confirm removes the record of a change that was made, and lets the engine note it in the same
// transaction. While an attempt of before may still take effect the record stays, as one that is
// not to be undone: the change is made once more after that. The end of a lease is not, as a rule,
// because all attempts at it are the same.
func (s *Store) confirm(ctx context.Context, at state.Key, revision uint64) error {
	return s.change(ctx, at, func(tx *state.Tx, r *peerv1.IntentRecord) error { return s.made(tx, at, r, revision) })
}

// made buffers what confirms a change.
func (s *Store) made(tx *state.Tx, at state.Key, r *peerv1.IntentRecord, revision uint64) error {
	if tx.View.RevisionOf(at.Path) != revision {
		return domain.ErrMoved
	}
	now := s.host.Node().Now()
	left := time.UnixMilli(r.Late).Sub(now)
	last := left <= 0 || r.Once
	if err := s.Note(tx, now, mountOf(at.Path), r.Intent, last); err != nil {
		return err
	}
	if left <= 0 {
		tx.Delete(at.Path)
		return nil
	}
	s.restFor(at, left)
	next := &peerv1.IntentRecord{Intent: r.Intent, Late: r.Late, Renews: r.Renews, Made: last}
	if !last { // the target needs the end of the lease again, and operators may give it up
		next.Lease, next.Answered, next.Ended = r.Lease, true, r.Ended
	}
	return state.Write(tx, at.Path, next, 0)
}

// Note lets the engine of a mount note that a change is made, or that it is given up.
func (s *Store) Note(tx *state.Tx, now time.Time, mountPrefix string, in *peerv1.Intent, last bool) error {
	m := s.mounts.ByPrefix(tx.View, mountPrefix)
	if m == nil || m.Engine.Settled == nil {
		return nil
	}
	call := &engine.Call{Now: now, Options: m.Options, Tx: tx.Below(m.Prefix)}
	return m.Engine.Settled(call, &engine.Intent{Kind: in.GetKind(), Subject: in.GetSubject(), Data: in.GetData()}, last)
}

// change commits a change of an intent and what goes with it.
func (s *Store) change(ctx context.Context, at state.Key, do func(*state.Tx, *peerv1.IntentRecord) error) error {
	_, err := domain.Change(ctx, s.host, func(tx *state.Tx) error {
		in, open := tx.View.In(at.Namespace)
		if !open {
			return errClosed
		}
		r, err := state.Read(tx.In(in), at.Path, new(peerv1.IntentRecord))
		if err != nil || r.Intent == nil {
			return cmp.Or(err, error(errGone))
		}
		return do(tx.In(in), r)
	})
	return err
}

var errClosed = fault.New(fault.Sealed, "the namespace was closed meanwhile")

func (s *Store) commit(ctx context.Context, tx *state.Tx) (revision uint64, err error) {
	verdict, err := s.host.Node().Propose(ctx, tx.Txn())
	if err == nil && !verdict.Committed() {
		err = domain.ErrMoved
	}
	return verdict.Revision, err
}

// view is that of the namespace of an intent.
func (s *Store) view(at state.Key) (*state.View, error) {
	v, err := s.host.View()
	if err != nil {
		return nil, err
	}
	in, open := v.In(at.Namespace)
	if !open {
		return nil, errClosed
	}
	return in, nil
}
