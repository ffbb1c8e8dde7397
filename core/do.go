package core

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/replication"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Do runs a request and returns one result for each operation. It returns an error instead if the
// request failed as a whole, as writes and single operations do. If the request was forwarded,
// leader is the API address of the node that served it.
//
// Comments in this file refer to these steps:
//
//  1. A sealed node rejects the request.
//  2. A write is forwarded to the leader, unless its route is read-only.
//  3. The request gets one immutable state, which includes every acknowledged write.
//  4. The namespace is resolved, and the caller is authenticated.
//  5. Quotas are charged, even if authentication failed.
//  6. Each operation is authorized, and its route computes the response and the changes.
//  7. If there are changes, the request is written to the audit log.
//  8. The changes are committed, with their tokens and leases. External changes follow.
//  9. The response is written to the audit log, and returned.
func (c *Core) Do(ctx context.Context, r *Request) (results []Result, leader string, err error) {
	if c.stalled() {
		return nil, "", cluster.ErrStalled
	}
	ctx = c.cfg.Network.Context(ctx)
	call, formerLeader := &call{core: c, request: r, began: time.Now(), charged: r.charged}, c.node.Leader()
	defer func() {
		if p := recover(); p != nil {
			results, leader, err = nil, "", call.reject(ctx, fault.Caught(p))
		}
	}()
	if err := r.check(); err != nil {
		call.identifyForAudit()
		return nil, "", call.reject(ctx, err)
	}
	defer c.queueConfirmation(ctx, r)()
	defer call.release()
	r.readOnly = c.isReadOnly(r)
	for {
		switch call.run(ctx) {
		case outcomePending:
			if err := call.resolvePending(ctx); err != nil {
				return nil, "", call.reject(ctx, err)
			}
			if call.hasReserved() { // a retry needs the result, even if this caller is gone
				ctx = call.reservation.ctx
			}
		case outcomeHasEffects:
			call.applyEffects(ctx)
			return call.results, "", call.err
		case outcomeUndecided:
			if discarded := call.awaitCommit(ctx); discarded {
				r.charged = call.charged
				return c.Do(ctx, r)
			}
			return call.results, "", call.err
		case outcomeRunHeld:
			call.runHeld(ctx)
			fallthrough
		default:
			if call.shouldRetry(ctx, formerLeader) {
				call.endTurn()
				r.charged, r.LocalKey = call.charged, false // a step after the commit may have failed, so look for a stored response
				return c.Do(ctx, r)
			}
			return call.results, call.leader, call.err
		}
	}
}

// release frees what a request with an external change holds.
func (c *call) release() {
	if c.endTurn(); c.hasReserved() {
		c.reservation.cancel()
	}
}

// stalled reports whether the disk is stalled. The node then rejects requests without audit
// records, because waiting for them would keep clients from trying another node.
func (c *Core) stalled() bool { return errors.Is(c.node.ReadFailure(), cluster.ErrStalled) }

// shouldRetry reports whether the request failed without effect because the leader changed. Do then
// runs it again, so that the client does not notice the change.
func (c *call) shouldRetry(ctx context.Context, formerLeader string) bool {
	if !fault.Is(c.err, fault.Unavailable) || c.request.forwarded || c.request.responseInMemory || c.stale.Refused() {
		return false
	}
	_, _, err := c.core.node.View(ctx)
	return err == nil && c.core.node.Leader() != formerLeader
}

// run serves or forwards the request while it holds the keys. It returns early for any wait that
// must not delay sealing.
func (c *call) run(ctx context.Context) outcome {
	k, done, err := c.core.use() // step 1
	if err != nil {
		return c.complete(nil, c.reject(ctx, err))
	}
	defer done()
	c.keys = k
	if !c.request.writes() {
		if o := c.read(ctx); o != outcomeNeedsLeader {
			return o
		}
	}
	if !c.core.node.IsLeader() {
		if o := c.forward(ctx); o != outcomeBecameLeader { // step 2
			return o
		}
	}
	return c.write(ctx)
}

// complete stores the response for Do to return.
func (c *call) complete(results []Result, err error) outcome {
	c.results, c.err = results, err
	return outcomeDone
}

// read serves a request that commits nothing, on any node.
func (c *call) read(ctx context.Context) outcome {
	var a *attempt
	if c.request.MaxStale > 0 {
		a = c.readStale(ctx)
	}
	if a == nil {
		s, now, err := c.core.node.View(ctx) // step 3
		if err != nil {
			return c.complete(nil, c.reject(ctx, c.stale.Explain(err)))
		}
		a = c.compute(ctx, s, now, false)
	}
	if a.outcome != outcomeDone {
		return a.outcome
	}
	if a.err == nil && len(a.results) == 1 {
		a.err = a.results[0].Err
	}
	return c.finish(ctx, a, a.index)
}

// write computes the request on the leader's newest state and commits it, again after each
// conflict. It does not verify the leadership first, because the commit does. A result that commits
// nothing lacks that proof, so it needs a verification, and is computed again unless it has
// succeeded on the verified state.
func (c *call) write(ctx context.Context) outcome {
	writer := c.core.writers.Writer()
	defer writer.Leave()
	for leadershipVerified := false; ; {
		// Read the state before the time. The commit proves that no term has begun since this
		// state, and a term's time is set before its first state.
		s := c.core.cfg.FSM.State() // step 3
		now := c.core.node.Now()
		a := c.compute(ctx, s, now, true)
		if a.outcome == outcomeRunHeld {
			return outcomeRunHeld
		}
		if c.isPending(a) || c.awaitsTurn(a) {
			return outcomePending
		}
		if a.err == nil || a.commitOnError {
			if err := cmp.Or(a.tx.Refused(), c.core.guard.Verify(a.tx)); err != nil {
				a.err, a.commitOnError, a.errIsFinal = err, false, false
			}
		}
		if a.err != nil && !a.commitOnError || !a.tx.Changed() {
			if !leadershipVerified {
				newest, _, err := c.core.node.View(ctx)
				if err != nil {
					return c.complete(nil, c.reject(ctx, err))
				}
				leadershipVerified = true
				if newest != s || a.err != nil { // the node may only now have begun to serve
					continue
				}
			}
			writer.Leave()
			if a.err == nil && a.isResumed() {
				c.committed = &committed{attempt: a, revision: s.Index()}
				return outcomeHasEffects
			}
			a.err = c.writeError(a)
			return c.finish(ctx, a, s.Index())
		}
		claim, free := c.claimEffects(a)
		if !free {
			return outcomePending
		}
		if err := c.auditRequest(ctx, a.err); err != nil { // step 7; a read is audited with its response
			claim.Drop()
			return c.complete(nil, err)
		}
		if c.request.isFirstSend() && !a.responseInMemory {
			a.tx.Guard(c.storedResponsePath(a)) // a retry may store its response first
		}
		verdict, err := writer.Propose(ctx, c.core.node, a.tx.Txn()) // step 8
		c.request.responseInMemory = a.responseInMemory && (err == nil && verdict.Committed() || fault.Is(err, fault.Unknown))
		if c.noteUndecided(a, err) {
			return outcomeUndecided
		}
		if err == nil && verdict.Committed() && claim != nil {
			claim.Committed(a.tx, verdict.Revision)
			c.committed = &committed{a, claim, verdict.Revision}
			return outcomeHasEffects
		}
		claim.Drop()
		if err == nil && !verdict.Committed() {
			if err = writer.Wait(ctx); err == nil {
				leadershipVerified = false
				continue
			}
		}
		if err != nil {
			a.err, a.errIsFinal = err, false
		}
		writer.Leave() // the next writer need not wait for the records of this call
		c.recorded.tookEffect = a.err == nil || fault.Is(a.err, fault.Unknown)
		a.err = c.writeError(a)
		return c.finish(ctx, a, verdict.Revision)
	}
}

// finish runs the transaction's post-commit functions, audits the response and completes the
// request.
func (c *call) finish(ctx context.Context, a *attempt, revision uint64) outcome {
	if c.isPending(a) {
		return outcomePending
	}
	if a.err == nil {
		a.err = c.core.host.AfterCommit(ctx, a.tx)
		if warnings := a.tx.Warnings(); len(warnings) > 0 {
			a.results[0].Warnings = append(a.results[0].Warnings, warnings...)
		}
		c.storeResult(ctx, a)
	}
	if err := c.auditResponse(ctx, a, revision); err != nil { // step 9
		return c.complete(nil, err)
	}
	if a.err != nil {
		return c.complete(nil, a.err)
	}
	return c.complete(a.results, nil)
}

// isPending reports whether the attempt needs a result that resolvePending must fetch first, and
// keeps that prerequisite.
func (c *call) isPending(a *attempt) bool {
	return c.notePending(a.err) || slices.ContainsFunc(a.results, func(r Result) bool { return c.notePending(r.Err) })
}

// compute authenticates the caller, and authorizes and runs every operation on one state. It
// commits nothing.
func (c *call) compute(ctx context.Context, s *fsm.State, now time.Time, canCommit bool) *attempt {
	a := &attempt{call: c, index: s.Index(), now: now, results: make([]Result, len(c.request.Ops)), canCommit: canCommit}
	v, err := c.core.servable(s)
	if err != nil {
		a.err = err
		return a
	}
	at, err := c.core.placeOf(v, c.request) // the namespace and its ancestors
	if err != nil {
		a.err = err
		return a
	}
	first := &c.request.Ops[0]
	first.Path = c.core.mounts.Canonical(at.View(), first.Path)
	a.tx, a.depth = at.View().Begin(canCommit), len(at.Names)
	c.noteMounts(a.tx.View)
	if a.err = c.core.node.Serving(); a.err != nil {
		return a
	}
	if a.err = c.identify(ctx, a, at); a.err != nil { // step 4
		if fault.Is(a.err, fault.Unauthenticated) || fault.Is(a.err, fault.Denied) {
			a.err = cmp.Or(c.charge(a, at), a.err) // rate limits also slow down guessing
		}
		return a
	}
	if a.outcome != outcomeDone {
		return a
	}
	if a.spent == nil {
		if c.held, a.err = c.findHeld(a); a.err != nil {
			return a
		}
	}
	if c.held != nil {
		a.outcome = outcomeRunHeld
		return a
	}
	if a.canCommit && c.replayResponse(a) {
		a.err = cmp.Or(c.charge(a, at), a.err)
		return a
	}
	if c.hasLimitedUses() && !a.canCommit {
		a.outcome = outcomeNeedsLeader
		return a
	}
	if a.err = c.spendUses(a); a.err == nil {
		if a.err = c.charge(a, at); a.err != nil { // step 5
			return a
		}
		if a.err = c.operateAll(ctx, a); a.err != nil { // step 6
			c.spendOnFailure(a)
		}
		a.err = cmp.Or(c.storeForRetries(a), a.err)
	}
	return a
}

// identify authenticates the caller, unless the route is anonymous. It makes a write conditional on
// the caller's identity, the mounts and the seal.
func (c *call) identify(ctx context.Context, a *attempt, at *state.Chain) (err error) {
	c.identity, c.boundCertificate, c.namespaceErr = nil, "", nil
	first := &c.request.Ops[0]
	t, found := c.core.mounts.Resolve(a.tx.View, first.Verb, first.Path, first.fits)
	if err := replication.Admit(a.tx.View, &t, found, len(c.request.Ops)); err != nil {
		return err
	}
	if found && t.Route.Leader && !a.canCommit && !c.core.node.IsLeader() {
		a.outcome = outcomeNeedsLeader
		return nil
	}
	anonymous := found && (t.Route.Anonymous || t.Route.Open && c.request.lacksCredentials())
	a.errIsFinal = anonymous
	if !anonymous {
		if c.identity, a.from, err = c.authenticate(ctx, at, a.now); err == token.ErrUnknown || err == errOfVault {
			c.identity, a.from, err = c.authenticateSpent(a, at, err)
		}
		if err != nil {
			return err
		}
		c.recorded.from = a.from
	} else if err := c.core.restoreHold.Open(at.Views[0], &t); err != nil { // after a restore, most anonymous routes are closed too
		return err
	}
	if a.canCommit {
		a.tx.Open(state.OpenSealed) // reading this unencrypted record guards it
		a.tx.Guard(mount.TablePath)
		at.Guard(a.tx)
		if c.identity != nil {
			c.identity.Guard(c.identity.Home(a.tx))
		}
		if c.boundCertificate != "" {
			a.tx.In(at.Views[0]).Guard(c.boundCertificate)
		}
	}
	return nil
}
