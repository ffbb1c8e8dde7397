package precedence

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// verdicts commits everything, or nothing.
type verdicts struct{ commit bool }

func (v verdicts) Propose(context.Context, fsm.Txn) (fsm.Verdict, error) {
	if v.commit {
		return fsm.Verdict{Revision: 1}, nil
	}
	return fsm.Verdict{Failed: []fsm.Name{"read"}}, nil
}

func writing(name fsm.Name) fsm.Txn {
	return fsm.Txn{Guards: []fsm.Guard{{Name: "read"}}, Changes: []fsm.Change{{Name: name}}}
}

// The clock is virtual, so a duration says exactly whether a writer has waited.
func TestWhoWaits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var q Queue
		waitOf := func(ctx context.Context, name fsm.Name) (time.Duration, error) {
			w, began := q.Writer(), time.Now()
			_, err := w.Propose(ctx, verdicts{true}, writing(name))
			return time.Since(began), err
		}
		expect := func(situation string, name fsm.Name, want time.Duration) {
			t.Helper()
			if got, err := waitOf(t.Context(), name); got != want || err != nil {
				t.Errorf("%s, a writer of %q waits %v, want %v: %v", situation, name, got, want, err)
			}
		}
		loser := q.Writer()
		for range urgentAfter {
			expect("before the loser is urgent", "read", 0)
			if _, err := loser.Propose(t.Context(), verdicts{false}, writing("result")); err != nil {
				t.Fatal(err)
			}
		}
		expect("while it is urgent", "unrelated", 0)
		expect("while it hangs", "read", patience)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := waitOf(ctx, "read"); !fault.Is(err, fault.Unavailable) {
			t.Errorf("at the deadline: %v", err)
		}
		time.AfterFunc(time.Second, loser.Leave)
		expect("until it leaves", "read", time.Second)
		expect("afterward", "read", 0)
	})
}
