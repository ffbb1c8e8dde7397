package approval

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/twoperson"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inbox"
)

// The states of a request, and the other events.
const (
	pending   = "pending"
	approved  = "approved"
	denied    = "denied"
	used      = "used"
	requested = "requested"
	canceled  = "canceled"
)

// keptUsed is how long a used request is kept, so that a retry finds its stored response.
const keptUsed = time.Hour

var errNoRequest = fault.New(fault.NotFound,
	"there is no such approval request: it has expired, was canceled, or belongs to another namespace or to other people; see 'conclave approval list'")

// entry is a stored request within a transaction.
type entry struct {
	*peerv1.ApprovalRecord
	store *Store
	tx    *state.Tx
	now   time.Time
	index engine.Index
}

func timelineOf(tx *state.Tx) string { return new(engine.Options).Timeline(tx.Below("")) }

// load returns a request, or errNoRequest.
func (s *Store) load(tx *state.Tx, now time.Time, id string) (*entry, error) {
	x := tx.View.Index(requestsPrefix + id)
	if x == nil || x.Expires <= now.Unix() {
		return nil, errNoRequest
	}
	r, err := state.Read(tx, requestsPrefix+id, new(peerv1.ApprovalRecord))
	if err != nil {
		return nil, err
	}
	if r.Timeline != timelineOf(tx) {
		return nil, errNoRequest
	}
	return &entry{r, s, tx, now, *x}, nil
}

// loadAll returns the requests whose index is wanted.
func (s *Store) loadAll(tx *state.Tx, now time.Time, wanted func(*engine.Index) bool) (all []*entry, err error) {
	for record, x := range tx.View.Scan(requestsPrefix, "") {
		if !wanted(x) {
			continue
		}
		switch e, err := s.load(tx, now, strings.TrimPrefix(record, requestsPrefix)); {
		case err == nil:
			all = append(all, e)
		case !errors.Is(err, errNoRequest):
			return nil, err
		}
	}
	return all, nil
}

func (e *entry) isOpen() bool { return e.Request.State == pending }

func (e *entry) save() error {
	if !e.isOpen() {
		e.Proposed = nil
	}
	e.index.Version, e.index.Gone = uint32(proto.Size(e.ApprovalRecord)), !e.isOpen()
	return state.WriteIndexed(e.tx, requestsPrefix+e.Request.Id, e.ApprovalRecord, e.index)
}

// announce reports an event to the audit log, the metric and webhooks.
func (e *entry) announce(call *engine.Call, event string, by *access.Caller) error {
	r := e.Request
	call.Audit("approval", event)
	e.tx.After(func(context.Context) error {
		e.store.Metric.WithLabelValues(event).Inc()
		return nil
	})
	data := map[string]any{
		"id": r.Id, "operation": r.Operation, "path": r.Path, "requester": r.Requester.Name, "reason": r.Reason,
		"approvers": describeFactors(r.Factors), "by": twoperson.Of(by).Name,
	}
	if r.Proposal != nil {
		service := path.Dir(*r.Proposal)
		data["owner"], data["service"], data["environment"] = path.Dir(service), service, path.Base(*r.Proposal)
	}
	if r.Role != nil {
		data["owner"], data["environment"], data["role"] = r.Role.Team, r.Role.Environment, inbox.DescribeRole(r.Role)
	}
	if url := e.url(); url != "" && event != canceled {
		data["url"] = url
	}
	return e.store.Host.Raise(e.tx, e.now, "approval."+event, data)
}

// url returns the request's page in the console, or "".
func (e *entry) url() string {
	namespace, err := e.tx.View.Path()
	if err != nil || e.Request.Id == "" {
		return ""
	}
	return e.store.Console.Request(namespace, e.Request.Id)
}

// vote is an approval that is still valid, with the approver as of now.
type vote struct {
	*conclavev1.ApprovalDecision
	approver *access.Caller
}

// validVotes evaluates each approver again. An approval outlasts the login that gave it, but not
// the approver's entity or membership, and not a break-glass order that blocks the approver.
func (e *entry) validVotes() (valid []vote, err error) {
	for _, v := range e.Votes {
		c, err := e.recall(v.Caller, v.Decision.Name)
		if err != nil {
			return nil, err
		}
		if c != nil && !v.Decision.Denied && e.checkApprover(c) == nil && checkIndependent(valid, c) == nil {
			valid = append(valid, vote{v.Decision, c})
		}
	}
	return valid, nil
}

// recall evaluates a caller of rememberEntity again. It returns nil if the caller is gone, disabled
// or blocked by an order.
func (e *entry) recall(r *peerv1.ApprovalCaller, name string) (*access.Caller, error) {
	home, open := e.tx.View.In(r.Namespace)
	if !open {
		return nil, nil
	}
	c, err := e.store.Tokens.CallerBy(e.tx.In(home), r.Token, "", r.Origin)
	if err != nil {
		return nil, err
	}
	e.tx.In(home).GuardRights()
	c.Kind, c.ID, c.Name, c.Record = r.Kind, r.Id, name, r.Record
	if c.Ended || c.IsDisabled() || e.store.Cutoffs.Admit(cutoff.Call{View: e.tx.View, Now: e.now, Caller: c, Verb: engine.Read}) != nil {
		return nil, nil
	}
	return c, nil
}

// checkIndependent rejects an approver who could have given one of the votes as another entity.
func checkIndependent(votes []vote, c *access.Caller) error {
	for _, v := range votes {
		if v.EntityId != c.Entity.ID && twoperson.Check(twoperson.Of(v.approver), c) != nil {
			return fault.New(fault.Denied, "permission denied: you and the earlier approver %s share a name or alias, "+
				"or one of you created the other's credential; ask another approver", v.Name)
		}
	}
	return nil
}

func (e *entry) names(c *access.Caller) bool {
	return slices.ContainsFunc(e.Request.Factors, func(f *conclavev1.ApprovalFactor) bool { return twoperson.Includes(f.Approvers, c) })
}

func (e *entry) checkApprover(c *access.Caller) error {
	check := twoperson.Check
	if e.isProposal() {
		check = checkReviewer
	}
	if err := check(e.Request.Requester, c); err != nil {
		return err
	}
	if !e.names(c) {
		return fault.New(fault.Denied, "permission denied: you are not an approver of this request; 'conclave approval list' shows those that you can approve")
	}
	return nil
}

// status returns the request with its present state and decisions, but without its input.
func (e *entry) status() (*conclavev1.ApprovalRequest, error) {
	r := proto.CloneOf(e.Request)
	if r.Input = ""; e.isProposal() { // its only decision is final
		for _, v := range e.Votes {
			r.Decisions = append(r.Decisions, v.Decision)
		}
		return r, nil
	}
	valid, err := e.validVotes()
	if err != nil {
		return nil, err
	}
	for _, v := range valid {
		r.Decisions = append(r.Decisions, v.ApprovalDecision)
		for _, f := range r.Factors {
			if twoperson.Includes(f.Approvers, v.approver) {
				f.Given++
			}
		}
	}
	if r.State == denied {
		r.Decisions = append(r.Decisions, e.Votes[len(e.Votes)-1].Decision)
	}
	if e.isOpen() && !slices.ContainsFunc(r.Factors, func(f *conclavev1.ApprovalFactor) bool { return f.Given < f.Approvals }) {
		r.State = approved
	}
	return r, nil
}

func (e *entry) checkOpen() error {
	switch e.Request.State {
	case used:
		if e.Request.Role != nil {
			return fault.New(fault.Precondition, "the request %s was already approved; see 'conclave approval show %[1]s'", advice.Quote(e.Request.Id))
		}
		if e.isProposal() {
			return fault.New(fault.Precondition, "the proposal %s was already applied; see 'conclave approval show %[1]s'", advice.Quote(e.Request.Id))
		}
		return fault.New(fault.Precondition, "the approval request %s was already used; an approval works once, so request another", e.Request.Id)
	case denied:
		return fault.New(fault.Precondition, "the approval request %s was denied; see 'conclave approval show %[1]s'", advice.Quote(e.Request.Id))
	}
	return nil
}

// remember returns what it takes to evaluate a caller again.
func remember(c *access.Caller) *peerv1.ApprovalCaller {
	return &peerv1.ApprovalCaller{Namespace: c.Namespace, Kind: c.Kind, Id: c.ID, Record: c.Record, Token: c.Token, Origin: c.Origin, Term: c.Term}
}

// rememberEntity is remember, but a certificate is evaluated like a login of its entity.
func rememberEntity(v *state.View, c *access.Caller) *peerv1.ApprovalCaller {
	r := remember(c)
	if c.Token == nil {
		r.Token = &peerv1.TokenRecord{EntityId: c.Entity.ID, Creators: c.Creators, Epoch: v.Revision().Epoch, Issued: v.Position()}
	}
	return r
}
