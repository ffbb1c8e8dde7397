package approval

import (
	"cmp"
	"context"
	"path"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/iam/twoperson"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inbox"
)

const proposalTTL = 7 * 24 * time.Hour

// errProposal is for the routes that approve and run other requests.
func (e *entry) errProposal() error {
	if e.Request.Role != nil {
		return fault.New(fault.Precondition, "this is a request for a role; an admin approves it in the console, or with 'conclave approval approve'")
	}
	return fault.New(fault.Precondition, "this is a proposed change of variables; a reviewer applies it in the console, or with 'conclave approval approve'")
}

// Proposal is a request that never runs as its requester, and has no wrapping token. See
// docs/internals/design/secrets.md#proposals.
type Proposal struct{ *entry }

func (e *entry) isProposal() bool { return e.Request.Proposal != nil || e.Request.Role != nil }

// app returns the OWNER/NAME/ENVIRONMENT of a proposal. That of a role for all services has the
// name *.
func (e *entry) app() string {
	if r := e.Request.Role; r != nil {
		return path.Join(r.Team, cmp.Or(r.Service, "*"), r.Environment)
	}
	return e.Request.GetProposal()
}

// checkReviewer ignores who created whose credential, because a reviewer can make the change alone.
func checkReviewer(proposer *conclavev1.Actor, c *access.Caller) error {
	if err := twoperson.CheckPerson(c); err != nil {
		return err
	}
	return twoperson.CheckDistinct(proposer, c)
}

// NewProposal addresses a change of an app's variables to groups. The caller must have an entity.
func (s *Store) NewProposal(ctx context.Context, call *engine.Call, app string, groups []string, change *peerv1.ProposedChange) (Proposal, error) {
	r := &conclavev1.ApprovalRequest{Path: "sys/variables/" + app + "/proposals", Proposal: &app}
	return s.propose(ctx, call, r, &policy.Factor{Name: app, Approvals: 1, GroupNames: groups}, proposalTTL, change)
}

// NewRoleRequest is NewProposal for a temporary role. It expires after a day, like its reason.
func (s *Store) NewRoleRequest(ctx context.Context, call *engine.Call, role *conclavev1.RequestedRole, admins string) (Proposal, error) {
	r := &conclavev1.ApprovalRequest{Path: "sys/teams/" + role.Team + "/requests", Role: role}
	return s.propose(ctx, call, r, &policy.Factor{Name: admins, Approvals: 1, GroupNames: []string{admins}}, 24*time.Hour, nil)
}

func (s *Store) propose(ctx context.Context, call *engine.Call, r *conclavev1.ApprovalRequest, reviewers *policy.Factor, ttl time.Duration, change *peerv1.ProposedChange) (Proposal, error) {
	tx, c := state.Whole(call.Tx), access.CallerOf(ctx)
	f, err := s.resolve(tx.View, reviewers)
	if err = cmp.Or(CheckNotDenied(c, access.CalledBy(ctx).From+r.Path, call.Now), err); err != nil {
		return Proposal{}, err
	}
	r.Operation, r.Factors = string(engine.Write), []*conclavev1.ApprovalFactor{f}
	e, err := s.draft(tx, call.Now, c, ttl, r)
	if err != nil {
		return Proposal{}, err
	}
	e.Requester, e.Proposed = rememberEntity(tx.View, c), change
	return Proposal{e}, e.checkLimits()
}

// Submit gives a new proposal its ID, and stores it.
func (p Proposal) Submit(ctx context.Context, call *engine.Call, reason string) error {
	if strings.TrimSpace(reason) == "" {
		return fault.New(fault.Invalid, "the request needs a reason, which its reviewers will read")
	}
	if err := engine.CheckLine("the reason", reason, maxComment); err != nil {
		return err
	}
	r := p.Request
	r.Id, _ = p.store.identify(token.Generate())
	r.Path, r.Reason = path.Join(r.Path, r.Id), reason
	call.Audit("approval_id", r.Id)
	call.Audit("approval_reason", reason)
	return cmp.Or(p.save(), p.announce(call, requested, access.CallerOf(ctx)))
}

// Proposal returns the proposal with an API path, which ends with its ID, to a caller who can list
// it.
func (s *Store) Proposal(ctx context.Context, call *engine.Call, at string) (Proposal, error) {
	id := path.Base(at)
	if err := CheckNotDenied(access.CallerOf(ctx), access.CalledBy(ctx).From+"sys/approvals/"+id, call.Now); err != nil {
		return Proposal{}, err
	}
	e, err := s.visible(ctx, call, id)
	if err == nil && (!e.isProposal() || e.Request.Path != at) {
		err = errNoRequest
	}
	return Proposal{e}, err
}

// StatusFor returns the request as the list of approvals shows it to a caller.
func (p Proposal) StatusFor(c *access.Caller) (*conclavev1.ApprovalRequest, error) {
	return p.statusFor(c)
}

// IsProposer excludes the other tokens of the proposer's entity, unless they are a person's login.
func (p Proposal) IsProposer(c *access.Caller) bool {
	return twoperson.Is(p.Request.Requester, c) && (c.ID == p.Requester.Id || twoperson.CheckPerson(c) == nil)
}

// Proposer returns the proposer as of now, or nil if they are gone, disabled or blocked.
func (p Proposal) Proposer() (*access.Caller, error) {
	return p.recall(p.Requester, p.Request.Requester.Name)
}

// CheckReviewer returns why the caller cannot apply the proposal, regardless of its content.
func (p Proposal) CheckReviewer(ctx context.Context) error {
	return cmp.Or(p.checkOpen(), p.checkApprover(access.CallerOf(ctx)), checkDecision(ctx, p.now, p.Request.Id, new(conclavev1.ApprovalDecision)))
}

// Use ends the proposal in the transaction that applies it.
func (p Proposal) Use(ctx context.Context, call *engine.Call, comment string) error {
	if err := engine.CheckLine("a comment", comment, maxComment); err != nil {
		return err
	}
	c, r := access.CallerOf(ctx), p.Request
	p.addVote(c, &conclavev1.ApprovalDecision{Comment: comment})
	r.State, r.Factors[0].Given, p.index.Expires = used, 1, max(p.index.Expires, p.now.Add(keptUsed).Unix())
	call.Audit("approval_id", r.Id)
	call.Audit("proposer", r.Requester.Name)
	call.Audit("proposer_entity", r.Requester.EntityId)
	return cmp.Or(p.save(), p.announce(call, used, c), p.journal("applied", c))
}

// CancelProposals ends the open proposals that are selected by their app and the proposer's entity.
func (s *Store) CancelProposals(ctx context.Context, call *engine.Call, selected func(app, entity string) bool) error {
	tx := state.Whole(call.Tx)
	for record := range tx.View.Scan(requestsPrefix, "") {
		// Another request, even a damaged one, must not delay a removal.
		e, err := s.load(tx.View.Begin(false), call.Now, record[len(requestsPrefix):])
		isOpenProposal := err == nil && e.isProposal() && e.isOpen()
		if !isOpenProposal || !selected(e.app(), e.Request.Requester.EntityId) {
			continue
		}
		e.tx = tx
		tx.Guard(record)
		tx.Delete(record)
		call.Audit("approval_id", e.Request.Id)
		if r := e.Request; r.Role != nil {
			call.Warn("Canceled the request %s of %s for %s", r.Id, r.Requester.Name, inbox.DescribeRole(r.Role))
		} else {
			call.Warn("Canceled the proposal %s of %s for %s", r.Id, r.Requester.Name, e.app())
		}
		if err := e.announce(call, canceled, access.CallerOf(ctx)); err != nil {
			return err
		}
	}
	return nil
}
