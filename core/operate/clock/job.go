package clock

import (
	"context"
	"strconv"
	"time"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/span"
)

const (
	gapAlarm = "time-gap"
	// recordEvery is how often the leader stores a time that advances normally.
	recordEvery = 5 * time.Minute
	// checkEvery bounds how many writes are attributed to the wrong side of a jump.
	checkEvery = 250 * time.Millisecond
	// steadyChecks is how often in a row the node clocks must contradict a gap before it is undone.
	steadyChecks = 12
)

func (k keeper) run(ctx context.Context, _ uint64) error {
	node := k.host.Node()
	defer node.Alarm(gapAlarm, "")
	revision, contradicted, announced := k.host.State().SameTerm().Revision, 0, time.Duration(0)
	for pause := time.Duration(0); sleep.For(ctx, pause); pause = checkEvery {
		ahead := node.Ahead().Truncate(time.Second)
		if contradicted++; ahead <= state.LargeGap {
			contradicted = 0
		}
		if contradicted < steadyChecks {
			ahead = 0
		}
		next, err := k.check(ctx, revision, ahead)
		if err == nil {
			revision = next
		} else if domain.IgnoreTransient(err) != nil {
			return err
		}
		if c := state.ClockOf(k.host.State()); c.Unverified(c.Seen) != announced {
			announced, contradicted = c.Unverified(c.Seen), 0
			node.Alarm(gapAlarm, alarmText(announced))
			if err := k.host.Note("jobs/clock", audit.Field{Name: "unverified_seconds", Value: strconv.FormatInt(int64(announced/time.Second), 10)}); err != nil {
				return err
			}
		}
	}
	return nil
}

// check records what has happened to the time since a revision, and returns the present revision.
// Ahead is how far cluster time has steadily been ahead of the node clocks.
func (k keeper) check(ctx context.Context, since uint64, ahead time.Duration) (revision uint64, err error) {
	_, err = domain.Try(ctx, k.host, func(tx *state.Tx) error {
		c, now := state.ClockOf(tx.View.State()), k.host.Node().Now()
		switch revision = tx.View.Revision().Index; {
		case now.Sub(c.Seen).Abs() >= recordEvery:
			tx.ObserveTime(now, since)
		case ahead > 0 && c.Unverified(now) > 0 && tx.View.Passive() == nil:
			// Nobody may be able to order this: the operators' certificates can seem expired.
			tx.SetBack(min(ahead, c.Unverified(now)))
		}
		return nil
	})
	return revision, err
}

func alarmText(gap time.Duration) string {
	if gap == 0 {
		return ""
	}
	return "cluster time skipped " + span.String(gap.Round(time.Minute)) + " because of an outage or wrong clocks, so purges, key destruction and retention are postponed; " +
		"correct the node clocks, or run 'conclave operator confirm-time' if they are right"
}
