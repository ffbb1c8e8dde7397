package core

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/iam/quota"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// storedResponsePath returns the record of the response for retries. Anonymous callers have one
// too, because a login may use a secret ID or a passcode only once.
func (c *call) storedResponsePath(a *attempt) string {
	if a.keyTaken { // the result is longer than any key that a client can choose
		return responsePath(c.responseOwner(a), c.request.IdempotencyKey+hex.EncodeToString(c.proof()))
	}
	return responsePath(c.responseOwner(a), c.request.IdempotencyKey)
}

// responseOwner names the directory of the caller's stored responses.
func (c *call) responseOwner(a *attempt) string {
	switch {
	case c.identity == nil:
		return "anonymous"
	case c.identity.Kind != "certificate" || c.request.held.requester != nil:
		return c.identity.ID
	case a.holder == "": // a certificate may have been renewed since the first attempt, for the same name, role and policies
		sum := sha256.Sum256(fmt.Appendf(nil, "%v %q", c.request.Certificate.URIs, c.identity.Policies))
		a.holder = hex.EncodeToString(sum[:16])
	}
	return a.holder
}

// replayResponse fills the attempt with the stored response to an earlier request with the same
// idempotency key. It reports whether that completes the attempt.
func (c *call) replayResponse(a *attempt) bool {
	if c.request.IdempotencyKey == "" || c.request.isFirstSend() || c.hasReserved() {
		return false
	}
	stored, err := c.stored(a)
	if a.err = err; err != nil || stored == nil {
		return err != nil
	}
	a.replayed = true
	for i := range c.request.Ops { // a right may have ended since, or the caller is another one whom an auth method knows by the same name
		if _, _, a.err = c.authorize(a, &c.request.Ops[i]); a.err != nil {
			return true
		}
	}
	if stored.Unfinished != nil {
		a.err = c.resumeResponse(a, stored)
		return true
	}
	if a.err = c.core.intents.Answered(a.tx, stored, c.storedResponsePath(a)); a.err == nil {
		a.results, a.err = decryptResponse(c.request.IdempotencyKey, stored.Request, stored.Answer, len(c.request.Ops))
	}
	if a.err == nil && c.request.writes() {
		a.err = a.results[0].Err
	}
	return true
}

// mayHaveIssued reports whether a read may be the retry of an external change. Only the write path
// looks for its response, so the route must not run before.
func (c *call) mayHaveIssued(route *engine.Route) bool {
	r := c.request
	return route.External && !route.ReadOnly && len(r.Ops) == 1 && r.IdempotencyKey != "" && !r.isFirstSend()
}

// stored returns the answer for the request's key, or nil.
func (c *call) stored(a *attempt) (*peerv1.AnswerRecord, error) {
	if a.spent != nil {
		return a.spent, nil
	}
	r, err := c.ownResponse(a)
	if r != nil && !bytes.Equal(r.Request, c.digest()) {
		a.errIsFinal = true
		return nil, fault.New(fault.Invalid, "the idempotency key belongs to another request; use a new key for each write")
	}
	if r != nil || err != nil || c.request.slot == "" {
		return r, err
	}
	if r, err = readAnswer(a, slotPath(c.request.slot)); r != nil && !bytes.Equal(r.Request, c.slotDigest()) {
		r = nil // the slot's previous request
	}
	return r, err
}

func readAnswer(a *attempt, path string) (*peerv1.AnswerRecord, error) {
	return readAnswerAt(a.tx, a.now, path)
}

func readAnswerAt(tx *state.Tx, now time.Time, path string) (*peerv1.AnswerRecord, error) {
	r, ok, err := tx.Get(path)
	if err != nil || !ok || r.Index.Expires < now.Unix() {
		return nil, err
	}
	stored := new(peerv1.AnswerRecord)
	if err := proto.Unmarshal(r.Value, stored); err != nil {
		return nil, err
	}
	return stored, nil
}

// overtakes reports whether an earlier attempt at the write may still be under way. That must not
// take effect after this one is answered, so the answer is stored even if nothing else changes.
func (c *call) overtakes() bool {
	return c.request.Overtakes && c.request.IdempotencyKey != "" && c.request.writes()
}

// storeForRetries adds the response to its own transaction, if a retry may have to find it.
func (c *call) storeForRetries(a *attempt) error {
	switch {
	case c.request.IdempotencyKey == "" || a.outcome != outcomeDone || a.tx.View.IsNowhere():
		return nil
	case isOnce(a.err):
		return c.prepareReservation(a)
	case a.err == nil && a.tx.Awaits() && a.awaitsApproval: // a retry finds the approval request
		return nil
	case a.err == nil && (a.tx.Awaits() || a.finish != nil):
		return c.storeUnfinished(a)
	case c.hasReserved() && (a.err == nil || fault.KindOf(a.err).Final()):
		return c.storeOutcome(a)
	case a.err == nil && a.tx.Changed() && (c.request.writes() || a.hasEffects):
		if a.responseInMemory = c.request.isFirstSend() && a.final(); a.responseInMemory {
			return nil
		}
		return c.store(a)
	case !c.overtakes() || c.identity == nil || a.err == nil && a.tx.HasAfter() || a.err != nil && !fault.KindOf(a.err).Final():
		return nil
	}
	if err := quota.CheckRoom(c.core.cfg.Full); err != nil {
		return err
	}
	return c.storeOutcome(a)
}

// storeOutcome stores the response, or the error in place of the changes.
func (c *call) storeOutcome(a *attempt) error {
	if a.err != nil {
		if !a.commitOnError {
			a.tx.Reset()
		}
		a.results = slices.Repeat([]Result{{Err: a.err}}, len(a.results))
	}
	err := c.store(a)
	a.commitOnError, a.errIsFinal = a.commitOnError || err == nil, err == nil
	return err
}

func (c *call) store(a *attempt) error {
	path, record := c.newRecord(a, c.request.slot != "" && a.final())
	var err error
	if record.Answer, err = encryptResponse(c.request.IdempotencyKey, record.Request, a.results); err != nil {
		return err
	}
	if record.Intents, err = c.core.intents.Answer(a.tx, path); err != nil {
		return err
	}
	return state.Write(a.tx, path, record, a.now.Add(responseTTL).Unix())
}

// newRecord returns a stored response that identifies the request and its caller, and has no
// results yet.
func (c *call) newRecord(a *attempt, inSlot bool) (path string, record *peerv1.AnswerRecord) {
	if inSlot { // no client knows the key of a slot
		path, record = slotPath(c.request.slot), &peerv1.AnswerRecord{Request: c.slotDigest()}
	} else {
		path, record = c.storedResponsePath(a), &peerv1.AnswerRecord{Request: c.digest(), Proof: c.proof(), Networks: a.networks}
	}
	if c.hasLimitedUses() && int(c.identity.Token.Uses) == len(c.request.Ops) {
		record.SpentToken = token.Spent(c.identity.Home(a.tx).View, c.identity)
	}
	return path, record
}

// writeError returns the error of a write for its caller. A rejection that is not stored becomes an
// unknown outcome while an earlier attempt may still take effect, as when a cluster serves again
// after an aborted failover.
func (c *call) writeError(a *attempt) error {
	if !c.overtakes() || a.replayed || a.errIsFinal || !fault.KindOf(a.err).Final() {
		return a.err
	}
	return fault.Wrap(a.err, fault.Unknown, "an earlier attempt at this write may or may not take effect: check before you retry (%v)", a.err)
}

// digest is the same for the same operations whose answers go the same way: in clear or wrapped. It
// is stored sealed.
func (c *call) digest() []byte {
	h := sha256.New()
	_, _ = fmt.Fprintf(h, "%t ", c.request.WrapTTL > 0)
	for _, op := range c.request.Ops {
		b, _ := proto.MarshalOptions{Deterministic: true}.Marshal(op.Input)
		_, _ = fmt.Fprintf(h, "%s %d %s %d ", op.Verb, len(op.Path), op.Path, len(b))
		_, _ = h.Write(b)
	}
	return h.Sum(nil)
}

// slotDigest tells the request from others that have used its slot. No client knows a local key, so
// the key alone identifies the request.
func (c *call) slotDigest() []byte {
	sum := sha256.Sum256([]byte("slot " + c.request.IdempotencyKey))
	return sum[:]
}
