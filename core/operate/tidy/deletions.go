package tidy

import (
	"context"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// A version can be deleted by its time alone. Reads and lists look at the clock; watches follow
// changes, and would not hear of it. So the leader makes it a change: it notes in the index of the
// record that the version is gone.

// maxNoted is how many bytes of records the leader writes at once for this.
const maxNoted = 1 << 20

func noteDeletions(ctx context.Context, host domain.Host, full func() bool) error {
	for rest := time.Second; sleep.About(ctx, rest); {
		if full != nil && full() {
			continue
		}
		began := time.Now()
		found := search(host, deletedByTime)
		rest = max(time.Second, 50*time.Since(began))
		for _, l := range found {
			for paths := l.paths; len(paths) > 0; {
				noted, err := noteDeleted(ctx, host, l.view.Namespace(), paths)
				if err != nil {
					return err
				}
				paths = paths[noted:]
			}
		}
	}
	return nil
}

func deletedByTime(v *state.View, now time.Time) []string {
	return slices.DeleteFunc(slices.Collect(v.Going(now)), func(path string) bool { return !isDue(v.Index(path), state.VerifiedSince(v, path, now)) })
}

func isDue(x *engine.Index, now time.Time) bool {
	return x.GoneAt != 0 && x.GoneAt <= now.Unix() && !x.Gone && !x.Purge
}

// noteDeleted notes as many of the deletions as fit, and returns their number. What changes
// meanwhile is found again.
func noteDeleted(ctx context.Context, host domain.Host, namespace string, paths []string) (noted int, err error) {
	kinds := map[string]int{}
	_, err = domain.Try(ctx, host, func(tx *state.Tx) error {
		v, open := tx.View.In(namespace)
		if !open {
			return state.ErrSealed
		}
		tx, now := tx.In(v), host.Node().Now()
		guard.Expiration.Exempt(tx)
		for size := 0; noted < min(len(paths), state.Piece) && size < maxNoted; noted++ {
			path := paths[noted]
			r, ok, err := tx.Get(path)
			if err != nil {
				return err
			}
			if ok && isDue(&r.Index, now) {
				r.Index.Gone = true
				tx.Put(path, r)
				size += len(r.Value)
				kinds[kindOf(path)]++
			}
		}
		auditRemoved(tx, "deletions", kinds)
		return nil
	})
	if err == state.ErrSealed {
		return len(paths), nil
	}
	return noted, domain.IgnoreTransient(err)
}
