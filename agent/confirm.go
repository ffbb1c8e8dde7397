package agent

import (
	"context"
	"maps"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/turn"
)

const (
	// daily is how often a program confirms again: the cluster forgets readers that are silent for
	// long.
	daily = 24 * time.Hour
	// signOffLimit is how long an unreachable cluster delays the exit.
	signOffLimit = 5 * time.Second
)

// use is the state of a secret that a program has.
type use struct {
	// version is 0 for a secret without versions, whose value tells its states apart.
	version uint32
	value   string
	// unknown means that the secret was read, but that the program may not have it yet.
	unknown bool
	// unread means that the program has not opened a changed file with the secret.
	unread bool
}

// status is what the cluster is to know of the program.
type status struct {
	uses map[string]use
	// program is nil if the program takes no part in rollouts.
	program *conclavev1.ProgramReport
}

func (s status) equal(other status) bool {
	return maps.Equal(s.uses, other.uses) && proto.Equal(s.program, other.program)
}

// beginsTurn reports whether a status only says that an accepted turn has begun, which the cluster
// has recorded already.
func (s status) beginsTurn(before status) bool {
	if before.program.GetState() != turn.Ready || s.program.GetState() != turn.Updating {
		return false
	}
	before.program = proto.CloneOf(before.program)
	before.program.State = turn.Updating
	return s.equal(before)
}

// using replaces the secrets that the program uses. The next sendStatus confirms them.
func (set *subscriptions) using(uses map[string]use) { set.uses = uses }

// sendStatus is called before the loop waits. What was not sent yet is out of date.
func (set *subscriptions) sendStatus() {
	if set.uses == nil {
		return
	}
	next := status{set.adoptedOpens.markUnread(set.rollout.markUnread(set.uses)), set.rollout.currentReport()}
	select {
	case <-set.statuses:
	default:
	}
	set.statuses <- next
}

// confirmAgain is for a value that the cluster has pushed again. That happens after a restore, a
// failover or a denial, when the cluster may lack the last confirmation.
func (f *feed) confirmAgain() {
	select {
	case f.reread <- struct{}{}:
	default:
	}
}

// confirmAs attributes the set's reads to an instance, and confirms its versions until the set is
// closed, because the program can outlive the set's context. It must precede the first call of
// want.
func (set *subscriptions) confirmAs(instance *client.Instance) {
	set.ctx = instance.Context(set.ctx)
	untilClosed, signOff := context.WithCancel(context.WithoutCancel(set.ctx))
	set.signOff = signOff
	set.workers.Go(func() { set.confirm(untilClosed, instance) })
}

// confirm tells the cluster which versions the program uses, so that a rotation knows when nobody
// needs the old value. When ctx ends, it signs off.
func (f *feed) confirm(ctx context.Context, instance *client.Instance) {
	// A confirmation that was canceled could take effect after the sign-off, so it may finish.
	calls, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() {
		if time.AfterFunc(signOffLimit, cancel); f.keeper.isOffline() {
			cancel()
		}
	})()

	var last status
	var confirmed map[string]use
	var repeat <-chan time.Time
	poll, failures, logged := time.NewTicker(identityPoll), 0, ""
	defer poll.Stop()
	for replaced := f.cluster.WatchIdentity(); ctx.Err() == nil; {
		select {
		case next := <-f.statuses:
			next = f.awaitOpens(ctx, next, last)
			isKnown := next.equal(last) || failures == 0 && next.beginsTurn(last)
			last = next
			if isKnown {
				continue
			}
		case <-repeat:
		case <-f.reread:
			if last.uses == nil {
				continue
			}
		case <-poll.C:
			if last.uses == nil || !replaced() {
				continue
			}
			replaced, confirmed = f.cluster.WatchIdentity(), nil // which is another reader
		case <-ctx.Done():
			continue
		}
		f.listed.Store(true)
		sent := time.Now()
		err := instance.Report(calls, last.report(confirmed))
		if err == nil {
			f.reportedAt.Store(&sent)
			if len(last.uses) > 0 {
				f.keeper.learnApp(instance)
			}
			confirmed, failures, logged, repeat = last.uses, 0, "", time.After(spread(last.interval()))
			continue
		}
		if kindOf(err) != logged && ctx.Err() == nil {
			f.log("failed to confirm the program's versions: %v", err)
		}
		failures, logged = failures+1, kindOf(err)
		repeat = time.After(spread(min(clusterRetries.After(failures), last.retryLimit())))
	}
	if f.keeper.isOffline() {
		return
	}
	select {
	case final := <-f.statuses: // it can have the outcome of the program's last turn
		if len(final.uses) > 0 && !final.equal(last) {
			f.listed.Store(true)
			if instance.Report(calls, final.report(confirmed)) == nil { // the sign-off reports an outage
				f.keeper.learnApp(instance)
			}
		}
	default:
	}
	if !f.listed.Load() {
		return
	}
	err := instance.SignOff(calls)
	f.signedOff.Store(err == nil)
	if err != nil {
		f.log("failed to sign off, so the next rotations of the program's secrets wait for the whole grace period: %v", err)
	}
}

// awaitOpens returns the status to report. Most programs open a changed file within a moment, and
// one report then says so, in place of two. Meanwhile the earlier confirmation stays, which keeps
// the old value valid, as an unread file does.
func (f *feed) awaitOpens(ctx context.Context, next, last status) status {
	if last.uses == nil || last.hasUnread() {
		return next
	}
	for limit := time.After(turn.HoldTime() / 10); next.hasUnread() && (next.program == nil || next.program.State == turn.Updating); {
		select {
		case next = <-f.statuses:
		case <-limit:
			return next
		case <-ctx.Done():
			return next
		}
	}
	return next
}

func (s status) hasUnread() bool {
	for _, u := range s.uses {
		if u.unread {
			return true
		}
	}
	return false
}

// interval is the pause after which a status is sent again. That renews a turn.
func (s status) interval() time.Duration {
	if turn.IsRenewed(s.program.GetState(), s.program.GetHealth()) {
		return turn.RenewalTime()
	}
	return daily
}

// retryLimit keeps a program from counting as not responding after an outage.
func (s status) retryLimit() time.Duration {
	if s.program == nil {
		return daily
	}
	return turn.RenewalTime()
}

func (s status) report(confirmed map[string]use) client.Report {
	r := client.Report{Uses: confirmation(s.uses, confirmed), Program: s.program}
	for path, u := range s.uses {
		if u.unread {
			r.Unread = append(r.Unread, path)
		}
	}
	return r
}

// confirmOnce is for a program that outlives the agent.
func (f *feed) confirmOnce(ctx context.Context, instance *client.Instance, uses map[string]use) {
	if len(uses) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, signOffLimit)
	defer cancel()
	if err := instance.Confirm(ctx, confirmation(uses, nil)); err != nil {
		f.log("failed to confirm the program's versions: %v", err)
		return
	}
	f.keeper.learnApp(instance)
}

// confirmation confirms a secret without versions only when it has changed. The cluster takes that
// for its current value, which the program may not have by the time of a repetition.
func confirmation(uses, confirmed map[string]use) map[string]client.Use {
	all := map[string]client.Use{}
	for path, u := range uses {
		earlier, repeated := confirmed[path]
		all[path] = client.Use{Version: u.version, Pending: u.unknown || u.version == 0 && repeated && u == earlier}
	}
	return all
}
