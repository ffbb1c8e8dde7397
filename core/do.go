package core

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/replication"
	"github.com/conclave-secrets/conclave/core/operate/unseal"
	"github.com/conclave-secrets/conclave/core/stale"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Do answers a request with one result for each operation. Its error is for a request that failed
// as a whole, as writes do and requests with one operation. When the leader has answered in this
// node's place, leader is where clients reach it.
//
// These are the steps of a call. Numbers beside the code name them.
//
//  1. A sealed node refuses.
//  2. A write on a follower goes to the leader, unless its route is read-only.
//  3. One immutable state is taken, which includes all that was acknowledged before.
//  4. Who calls, and in which namespace?
//  5. May they? Quotas are charged in any case.
//  6. The request is put on record.
//  7. The mount and its route compute the answer and what changes.
//  8. What changes is committed, together with tokens and leases. Changes outside follow.
//  9. The answer is put on record, and given.
func (c *Core) Do(ctx context.Context, r *Request) (results []Result, leader string, err error) {
	call, leading := &call{core: c, request: r, began: time.Now(), charged: r.charged}, c.node.Leader()
	defer func() {
		if p := recover(); p != nil {
			results, leader, err = nil, "", call.refuse(ctx, fault.Caught(p))
		}
	}()
	if err := r.check(); err != nil {
		call.attribute()
		return nil, "", call.refuse(ctx, err)
	}
	r.readOnly = c.isReadOnly(r)
	for {
		switch call.run(ctx) {
		case waits:
			if err := call.resolve(ctx); err != nil {
				return nil, "", call.refuse(ctx, err)
			}
		case settles:
			call.settle(ctx)
			return call.results, "", call.err
		case decides:
			if call.decide(ctx) {
				r.charged = call.charged
				return c.Do(ctx, r)
			}
			return call.results, "", call.err
		case replaced:
			call.runHeld(ctx)
			fallthrough
		default:
			if call.succeeded(ctx, leading) {
				r.charged, r.LocalKey = call.charged, false // a step after the commit may have failed, so look for the answer
				return c.Do(ctx, r)
			}
			return call.results, call.leader, call.err
		}
	}
}

// succeeded reports whether a call has had no effect because the leader handed over or was lost,
// and another one leads now. Then the call is made again: clients need not notice.
func (c *call) succeeded(ctx context.Context, former string) bool {
	if !fault.Is(c.err, fault.Unavailable) || c.request.forwarded || c.request.unrecorded || c.stale.Refused() {
		return false
	}
	_, _, err := c.core.node.View(ctx)
	return err == nil && c.core.node.Leader() != former
}

// outcome says how a run of a call has ended.
type outcome int

const (
	// answered calls have what their caller gets.
	answered outcome = iota
	// waits: it needs something first, and runs again, see pending.go.
	waits
	// leaders: a read turns out to change something, or to ask what the leader alone knows.
	leaders
	// leads: this node has become the leader that the call was to go to.
	leads
	// settles: what it changes is committed, and changes outside of the cluster follow before the
	// answer.
	settles
	// decides: this node has lost its leadership, and waits for its log to show the outcome.
	decides
	// replaced: the request stands for one that was held for approval, which runs instead.
	replaced
)

// run computes the request once, with the keys in use.
func (c *call) run(ctx context.Context) outcome {
	k, done, err := c.core.use() // 1
	if err != nil {
		return c.end(nil, c.refuse(ctx, err))
	}
	defer done()
	c.keys = k
	if !c.request.writes() {
		if o := c.read(ctx); o != leaders {
			return o
		}
	}
	if !c.core.node.IsLeader() {
		if o := c.forward(ctx); o != leads { // 2
			return o
		}
	}
	return c.write(ctx)
}

// end keeps what the caller gets.
func (c *call) end(results []Result, err error) outcome {
	c.results, c.err = results, err
	return answered
}

// call is a request on its way through core.
type call struct {
	core    *Core
	keys    *unseal.Keys
	request *Request
	began   time.Time
	// identity is set once the caller is known.
	identity *access.Caller
	// bond is the record of the certificate that the caller's token is bound to, see bondOf.
	bond string
	// shut is why the namespace of the request does not serve the caller.
	shut     error
	recorded recorded
	stale    stale.Attempt
	// answers are what was learned outside of the cluster of the caller (those of an operation are
	// with it), and pending is what the call wants to know next.
	answers engine.Answers
	pending error
	waited  int
	// hides tells which records a watch passes over, because the caller sees no more of the secret
	// than its name. Nil means none.
	hides func(record string) bool
	// charged says that quotas were asked, and limited is what they said.
	charged bool
	limited error
	// results, or err, are what the caller gets, and leader is where clients reach who has answered
	// in this node's place.
	results []Result
	leader  string
	err     error
	// committed is what changes outside of the cluster follow.
	committed *committed
	undecided *undecided
	held      *Request
}

// attempt is one computation of a request on one state. Reads of a batch fail each for itself,
// writes together.
type attempt struct {
	call  *call
	index uint64 // of the state
	tx    *state.Tx
	// from is the way from the caller's namespace to that of the request, which lies depth below
	// the root.
	from    string
	depth   int
	now     time.Time
	results []Result
	err     error
	// writes says that changes can be committed, and outcome what becomes of the call without that.
	writes  bool
	outcome outcome
	// repeated says that the request was answered before, and that what it did may stand in the
	// state.
	repeated bool
	// awaitsApproval says that the operation was stored instead of run.
	awaitsApproval bool
	// follows says that the answer has a lease or an approval, or waits for a change outside of the
	// cluster.
	follows bool
	// unfinished is set if the response depends on that change.
	unfinished *unfinished
	// commits says that the transaction is committed even if the request fails: it counts a login
	// or a use, or stores the answer.
	commits bool
	// certain says that a refusal is final: it is stored, the key is taken, or the route is for
	// everybody, whose refusals are never stored.
	certain bool
	// unrecorded says that the answer is kept in memory instead of in the transaction.
	unrecorded bool
}

func (c *call) read(ctx context.Context) outcome {
	var a *attempt
	if c.request.MaxStale > 0 {
		a = c.readStale(ctx)
	}
	if a == nil {
		s, now, err := c.core.node.View(ctx) // 3
		if err != nil {
			return c.end(nil, c.refuse(ctx, c.stale.Explain(err)))
		}
		a = c.compute(ctx, s, now, false)
	}
	if a.outcome != answered {
		return a.outcome
	}
	if a.err == nil && len(a.results) == 1 {
		a.err = a.results[0].Err
	}
	return c.finish(ctx, a, a.index)
}

// write computes the request on the newest state that this leader has applied, without asking
// whether it still leads: the commit will tell. An answer that commits nothing is a read, though,
// and is computed again behind the read index.
func (c *call) write(ctx context.Context) outcome {
	var turn turn
	defer turn.end()
	for indexed := false; ; {
		if indexed {
			if _, _, err := c.core.node.View(ctx); err != nil {
				return c.end(nil, c.refuse(ctx, err))
			}
		}
		// In this order: the commit tells that no other term has begun since the state, and the
		// time of its term is known before it.
		s := c.core.cfg.FSM.State() // 3
		now := c.core.node.Now()
		a := c.compute(ctx, s, now, true)
		if a.outcome == replaced {
			return replaced
		}
		if c.unanswered(a) {
			return waits
		}
		if err := a.tx.Refused(); err != nil && (a.err == nil || a.commits) {
			a.err, a.commits, a.certain = err, false, false
		}
		if a.err != nil && !a.commits || !a.tx.Changed() {
			if !indexed {
				indexed = true
				continue
			}
			a.err = c.refusal(a)
			return c.finish(ctx, a, s.Index())
		}
		claim, free := c.claim(a)
		if !free {
			return waits
		}
		if err := c.announce(ctx, a.err); err != nil { // 6; that of a read is written with its answer
			claim.Drop()
			return c.end(nil, err)
		}
		if c.request.alone() && !a.unrecorded {
			a.tx.Guard(c.answerPath()) // against the answer of a later attempt
		}
		verdict, err := c.core.node.Propose(ctx, a.tx.Txn()) // 8
		c.request.unrecorded = a.unrecorded && (err == nil && verdict.Committed() || fault.Is(err, fault.Unknown))
		if c.awaitsOutcome(a, err) {
			return decides
		}
		if err == nil && verdict.Committed() && claim != nil {
			claim.Committed(a.tx, verdict.Revision)
			c.committed = &committed{a, claim, verdict.Revision}
			return settles
		}
		claim.Drop()
		if err == nil && !verdict.Committed() {
			if contended, wait := a.tx.Contended(verdict.Failed); wait {
				err = turn.take(ctx, c.core.turns, string(contended))
			}
			if err == nil {
				continue
			}
		}
		if err != nil {
			a.err, a.certain = err, false
		}
		turn.end() // the next writer need not wait for the records of this call
		c.recorded.done = a.err == nil || fault.Is(a.err, fault.Unknown)
		a.err = c.refusal(a)
		return c.finish(ctx, a, verdict.Revision)
	}
}

// finish does what the request wants done after its commit, writes the audit records and gives the
// answer.
func (c *call) finish(ctx context.Context, a *attempt, revision uint64) outcome {
	if c.unanswered(a) {
		return waits
	}
	if a.err == nil {
		a.err = a.tx.RunAfter(ctx)
		if warnings := a.tx.Warnings(); len(warnings) > 0 {
			a.results[0].Warnings = append(a.results[0].Warnings, warnings...)
		}
	}
	if err := c.answer(ctx, a, revision); err != nil { // 9
		return c.end(nil, err)
	}
	if a.err != nil {
		return c.end(nil, a.err)
	}
	return c.end(a.results, nil)
}

// unanswered reports whether the computation waits for something outside of the cluster.
func (c *call) unanswered(a *attempt) bool {
	return c.asks(a.err) || slices.ContainsFunc(a.results, func(r Result) bool { return c.asks(r.Err) })
}

// compute authenticates, authorises and runs every operation on one state.
func (c *call) compute(ctx context.Context, s *fsm.State, now time.Time, writes bool) *attempt {
	a := &attempt{call: c, index: s.Index(), now: now, results: make([]Result, len(c.request.Ops)), writes: writes}
	v, err := c.core.servable(s)
	if err != nil {
		a.err = err
		return a
	}
	at, err := c.core.placeOf(v, c.request)
	if err != nil {
		a.err = err
		return a
	}
	first := &c.request.Ops[0]
	first.Path = c.core.mounts.Canonical(at.View(), first.Path)
	a.tx, a.depth = at.View().Begin(writes), len(at.Names)
	c.noteMounts(a.tx.View)
	if a.err = c.core.node.Serving(); a.err != nil {
		return a
	}
	if a.err = c.identify(ctx, a, at); a.err != nil { // 4
		if fault.Is(a.err, fault.Unauthenticated) || fault.Is(a.err, fault.Denied) {
			a.err = cmp.Or(c.charge(a, at), a.err) // who guesses, or is shut out, is slowed down as well
		}
		return a
	}
	if a.outcome != answered {
		return a
	}
	if c.held, a.err = c.findHeld(a); a.err != nil {
		return a
	}
	if c.held != nil {
		a.outcome = replaced
		return a
	}
	if a.writes && c.repeated(a) {
		a.err = cmp.Or(c.charge(a, at), a.err)
		return a
	}
	if c.counts() && !a.writes {
		a.outcome = leaders
		return a
	}
	if a.err = c.spend(a); a.err == nil {
		if a.err = c.charge(a, at); a.err != nil { // 5, and for each operation in authorise
			return a
		}
		if a.err = c.operateAll(ctx, a); a.err != nil { // 7
			c.spendOnFailure(a)
		}
		a.err = cmp.Or(c.remember(a), a.err)
	}
	return a
}

// identify finds out who calls, unless the one operation is for everybody, and makes a write depend
// on the identity, the mounts and the seal being as they are.
func (c *call) identify(ctx context.Context, a *attempt, at *state.Chain) (err error) {
	c.identity, c.bond, c.shut = nil, "", nil
	first := &c.request.Ops[0]
	t, found := c.core.mounts.Resolve(a.tx.View, first.Verb, first.Path, first.fits)
	if err := replication.Admit(a.tx.View, &t, found, len(c.request.Ops)); err != nil {
		return err
	}
	if found && t.Route.Leader && !a.writes && !c.core.node.IsLeader() {
		a.outcome = leaders
		return nil
	}
	if a.certain = found && (t.Route.Anonymous || t.Route.Open && c.request.stranger()); !a.certain {
		if c.identity, a.from, err = c.authenticate(ctx, at, a.now); err != nil {
			return err
		}
		c.recorded.from = a.from
	} else if err := c.core.gate.Open(at.Views[0], &t); err != nil {
		return err
	}
	if a.writes {
		a.tx.Open(state.OpenSealed)
		a.tx.Guard(mount.TablePath)
		at.Guard(a.tx)
		if c.identity != nil {
			c.identity.Guard(c.identity.Home(a.tx))
		}
		if c.bond != "" {
			a.tx.In(at.Views[0]).Guard(c.bond)
		}
	}
	return nil
}
