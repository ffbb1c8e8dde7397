package idtoken

import (
	"context"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const jobName = "signing-keys"

// rotate stores a key with its next version as the current one. If limit is set, no earlier version
// is published for more seconds than that.
func rotate(ctx context.Context, call *engine.Call, path string, k *keyRecord, limit *uint64) (err error) {
	if k.Current != nil && call.Tx.OnHold(path) {
		return engine.ErrOnHold
	}
	now := call.Now.Unix()
	if old := k.Current; old != nil {
		old.PrivateKey, old.Until = nil, now+int64(k.Settings.VerificationTtl)
		k.Retired = append(k.Retired, old)
	}
	if limit != nil {
		for _, old := range k.Retired {
			if until := now + int64(*limit); old == k.Current || until < old.Until {
				old.Until = until
			}
		}
	}
	k.Retired = slices.DeleteFunc(k.Retired, func(old *version) bool { return old.Until <= now })
	leaked := limit != nil && *limit == 0 // the next version was stored with the current one
	if k.Current = k.Next; leaked || k.Current.GetAlgorithm() != k.Settings.Algorithm {
		if k.Current, err = newVersion(ctx, call, "current", k.Settings.Algorithm); err != nil {
			return err
		}
	}
	if k.Next, err = newVersion(ctx, call, "next", k.Settings.Algorithm); err != nil {
		return err
	}
	k.Rotated, k.Generation = now, k.Generation+1
	call.Audit("key_id", k.Current.Id)
	return engine.Store(call.Tx, path, k)
}

// rotateDue rotates each key when its period is over.
func (s *Store) rotateDue(ctx context.Context, _ uint64) error {
	for pause := time.Duration(0); sleep.About(ctx, pause); pause = 10 * time.Second {
		for _, at := range s.dueKeys() {
			if err := s.rotateIfDue(ctx, at); err != nil && ctx.Err() == nil {
				s.Host.Logger().Warn("cannot rotate a signing key of identity tokens", "cause", fault.Detail(err))
			}
		}
	}
	return nil
}

func (s *Store) isDue(tx engine.Tx, path string) (*keyRecord, bool) {
	k, err := loadKey(tx, path) // the inventory reports a damaged record
	return k, err == nil && k.Current != nil && !tx.OnHold(path) && nextRotation(k).Unix()-tx.Older(path) <= s.Host.Node().Now().Unix()
}

func (s *Store) dueKeys() (due []state.Key) {
	_ = domain.Read(s.Host, func(root *state.View) error { // a sealed node has nothing to do
		for in := range root.Namespaces() {
			tx := recordsOf(in)
			for path := range allKeys(tx, "") {
				if _, ok := s.isDue(tx, path); ok {
					due = append(due, in.Key(path))
				}
			}
		}
		return nil
	})
	return due
}

func (s *Store) rotateIfDue(ctx context.Context, at state.Key) error {
	for answers := new(engine.Answers); ; {
		_, err := domain.ChangeIn(ctx, s.Host, at.Namespace, func(tx *state.Tx) error {
			call := &engine.Call{Now: s.Host.Node().Now(), Tx: tx.Below(corePrefix), Answers: answers}
			if k, due := s.isDue(call.Tx, at.Path); due {
				tx.Audit("jobs/"+jobName, audit.Field{Name: "rotated", Value: "identity/" + at.Path})
				return rotate(ctx, call, at.Path, k, nil)
			}
			return nil
		})
		pending, ok := err.(*engine.Pending)
		if !ok {
			return err
		}
		pending.Do(ctx)
	}
}
