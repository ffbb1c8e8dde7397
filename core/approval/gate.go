package approval

import (
	"bytes"
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/quota"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/iam/twoperson"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The limits of open requests, for one requester and for a namespace.
const (
	maxOwn, maxOwnBytes = 32, 8 << 20
	maxAll, maxAllBytes = 2000, 64 << 20
	// maxInput leaves room for both forms of an input in one transaction.
	maxInput = 3 << 20
	// maxReserved is the largest request that can use the disk reserve, so that reads stay
	// possible.
	maxReserved = 8 << 10
)

// Operation is an authorized operation that needs approval.
type Operation struct {
	Options
	// Need is nil if an approved request no longer needs approval.
	Need     *Need
	Tx       *state.Tx
	Call     *engine.Call
	Caller   *access.Caller
	Target   mount.Target
	Subjects []mount.Subject
	// Sent is the operation as the client sent it, and Input its decoded input.
	Sent    *peerv1.Call_Op
	Input   proto.Message
	WrapTTL time.Duration
	// Preview runs a read, to learn which version it returns. The response is discarded.
	Preview func(*engine.Call) (proto.Message, error)
}

// Rejection is the error for a client that does not take part in approvals.
func (n *Need) Rejection(verb engine.Verb, path string) error {
	approvers := describeFactors(n.factors)
	return fault.New(fault.Denied, "%s %s requires approval by %s; send it as a single request with --request-approval REASON. "+
		"Batches, watches, restores and the agent cannot use approvals", verb, path, approvers).
		WithCode(fault.ApprovalRequired, "verb", string(verb), "path", path, "approvers", approvers)
}

// Waiting is the error of the mode Repeat for a request that is not approved yet.
func (n *Need) Waiting(id string) error {
	return fault.New(fault.Denied, "the request %s is waiting for approval by %s; after 'conclave approval approve %[1]s', repeat this command",
		advice.Quote(id), describeFactors(n.factors)).WithCode(fault.ApprovalPending, "request_id", id)
}

// Pass uses up the approval of an operation, which may then run. Otherwise it opens a request and
// returns its wrapping token, or fails. ID names the stored request that is being run, if any.
func (s *Store) Pass(op *Operation, id string) (opened *conclavev1.WrapInfo, err error) {
	about, err := s.subjectOf(op)
	if err != nil {
		return nil, err
	}
	var e *entry
	if id != "" {
		e, err = s.load(op.Tx, op.Call.Now, id)
	} else if op.Mode == Repeat {
		e, err = s.findRepeated(op, about)
	}
	switch {
	case err != nil:
		return nil, err
	case e == nil:
		return s.open(op, about)
	}
	return nil, e.use(op, about)
}

// findRepeated returns the caller's open request for the same operation, or nil. A denial is found
// too while the reason is the same, so that a client that keeps repeating does not ask again.
func (s *Store) findRepeated(op *Operation, about *subject) (found *entry, err error) {
	owner := s.Tokens.Payer(op.Tx.Root(), op.Caller)
	own, err := s.loadAll(op.Tx, op.Call.Now, func(x *engine.Index) bool { return x.Owner == owner })
	for _, e := range own {
		same := !e.isProposal() && twoperson.Is(e.Request.Requester, op.Caller) && bytes.Equal(e.Target, about.digest) && op.Need.within(e.Request.Factors) &&
			e.Operation.Verb == op.Sent.Verb && e.Operation.Path == op.Sent.Path && e.Request.Input == about.input
		if same && e.isOpen() {
			return e, nil
		}
		if same && e.Request.State == denied && e.Request.Reason == op.Reason {
			found = e
		}
	}
	return found, err
}

func (e *entry) use(op *Operation, about *subject) error {
	op.Call.Audit("approval_id", e.Request.Id)
	r, err := e.status()
	switch err = cmp.Or(err, e.checkOpen()); {
	case err != nil:
		return err
	case !bytes.Equal(e.Target, about.digest):
		return fault.New(fault.Precondition, "%s has changed since approval was requested, and an approval covers only one version; request another", r.Path)
	case !op.Need.within(e.Request.Factors):
		return fault.New(fault.Precondition, "the approvers of %s have changed since approval was requested; request another", r.Path)
	case r.State != approved && op.Mode == Repeat:
		return op.Need.Waiting(r.Id)
	case r.State != approved: // Vault's clients look for the first words
		return fault.New(fault.Precondition, "Request needs further approval; see 'conclave approval show %s'", advice.Quote(r.Id))
	}
	for _, d := range r.Decisions {
		op.Call.Audit("approved_by", d.Name+" ("+d.EntityId+")")
	}
	e.Request.State, e.Request.Input, e.index.Expires = used, "", e.now.Add(keptUsed).Unix()
	return cmp.Or(e.save(), e.announce(op.Call, used, op.Caller), e.journal(used, op.Caller))
}

// draft returns a pending request that is not stored yet.
func (s *Store) draft(tx *state.Tx, now time.Time, c *access.Caller, ttl time.Duration, r *conclavev1.ApprovalRequest) (*entry, error) {
	config, err := state.Read(tx, configPath, new(conclavev1.ControlGroupConfig))
	if err != nil {
		return nil, err
	}
	created, ttl := now.Truncate(time.Second), min(ttl, cmp.Or(time.Duration(config.MaxTtl)*time.Second, maxTTL))
	r.State, r.Requester, r.Created, r.Expires = pending, twoperson.Of(c), timestamppb.New(created), timestamppb.New(created.Add(ttl))
	record := &peerv1.ApprovalRecord{Request: r, Requester: remember(c), Timeline: timelineOf(tx)}
	return &entry{record, s, tx, now, engine.Index{Owner: s.Tokens.Payer(tx.Root(), c), Expires: r.Expires.Seconds}}, nil
}

func (s *Store) open(op *Operation, about *subject) (*conclavev1.WrapInfo, error) {
	text := token.Generate()
	id, hash := s.identify(text)
	r := &conclavev1.ApprovalRequest{
		Id: id, Operation: op.Sent.Verb, Path: op.Sent.Path, Version: about.version, Input: about.input, Reason: op.Reason,
		Factors: op.Need.factors, Affects: s.affected(op),
	}
	e, err := s.draft(op.Tx, op.Call.Now, op.Caller, op.Need.ttl, r)
	if err != nil {
		return nil, err
	}
	e.Operation, e.WrapTtlSeconds, e.Target, e.TokenHash = op.Sent, uint64(op.WrapTTL/time.Second), about.digest, hash
	if err := e.checkLimits(); err != nil {
		return nil, err
	}
	op.Call.Audit("approval_id", id)
	op.Call.Audit("approval_reason", op.Reason)
	op.Call.Warn("Nothing was read or changed: the request %s needs approval by %s. Unwrap the token after that.", id, describeFactors(op.Need.factors))
	info := &conclavev1.WrapInfo{Token: text, Accessor: id, Ttl: uint64(r.Expires.Seconds - r.Created.Seconds), CreationTime: r.Created, CreationPath: op.Sent.Path}
	return info, cmp.Or(e.save(), e.announce(op.Call, requested, op.Caller))
}

func (e *entry) checkLimits() error {
	size := proto.Size(e.ApprovalRecord)
	own, ownBytes, all, allBytes := 1, size, 1, size
	for _, x := range e.tx.View.Scan(requestsPrefix, "") {
		if !access.Lives(x, e.now) {
			continue
		}
		if all, allBytes = all+1, allBytes+int(x.Version); x.Owner == e.index.Owner {
			own, ownBytes = own+1, ownBytes+int(x.Version)
		}
	}
	const limited = "%s can have at most %d open approval requests with %d MiB in total; see 'conclave approval list', and cancel or deny some"
	switch {
	case size > maxInput:
		return fault.New(fault.Invalid, "the input of a request that needs approval must be smaller than %d KiB", maxInput/2>>10)
	case own > maxOwn || ownBytes > maxOwnBytes:
		return fault.New(fault.Exhausted, limited, "a caller", maxOwn, maxOwnBytes>>20)
	case all > maxAll || allBytes > maxAllBytes:
		return fault.New(fault.Exhausted, limited, "a namespace", maxAll, maxAllBytes>>20)
	case size > maxReserved:
		return quota.CheckRoom(e.store.Full)
	}
	return nil
}
