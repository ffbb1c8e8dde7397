package variables

import (
	"bytes"
	"context"
	"fmt"
	"net/netip"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// review is a proposal, planned as an ordinary change of its reviewer.
type review struct {
	approval.Proposal
	in   *conclavev1.ChangeVariablesRequest
	plan *change
}

func (r *request) proposal() (approval.Proposal, error) {
	return r.Approvals.Proposal(r.context(), r.call, path.Join("sys/variables", r.call.Param("owner"), r.call.Param("name"), r.call.Param("environment"), "proposals", r.call.Param("id")))
}

func (r *request) checkProposer(p approval.Proposal, c config) error {
	proposer, err := p.Proposer()
	if err != nil {
		return err
	}
	call := *r.call
	call.Remote = netip.Addr{}
	r.asProposer = &request{Store: r.Store, call: &call, tx: r.tx, caller: proposer}
	if proposer == nil || r.asProposer.mayPropose(c) != nil {
		return fault.New(fault.Precondition, "the proposer %s is not a developer of %s now, or a break-glass order applies to them; another developer can propose the change",
			p.Request.Requester.Name, path.Dir(c.app))
	}
	return nil
}

// checkSource keeps a proposal from carrying values past a later order or approval requirement.
func (r *request) checkSource(source config) error {
	if source.mount == nil {
		return nil
	}
	t, _ := r.resolve(source.in("data"))
	if err := r.Guard.CheckRead(cutoff.Call{View: r.tx.View, Now: r.call.Now, Caller: r.caller, Remote: r.remote(), Target: t}); err != nil {
		return fault.New(fault.KindOf(err), "the proposal has values of %s: %s", source, fault.From(err).Msg)
	}
	return nil
}

func (r *request) planProposal(dry, grant bool) (x review, err error) {
	if x.Proposal, err = r.proposal(); err != nil {
		return x, err
	}
	if err := x.CheckReviewer(r.context()); err != nil {
		return x, err
	}
	r.proposed, x.in = x.Proposed, proto.CloneOf(x.Proposed.Change)
	r.proposer = engine.VariableWriter{Name: x.Request.Requester.Name, Entity: x.Request.Requester.EntityId}
	x.in.DryRun, x.in.Describe, x.in.Grant, x.in.BaseVersion, x.in.FromVersion = dry, dry, grant, nil, nil
	if x.plan, err = r.plan(x.in); err != nil {
		return x, err
	}
	if err := r.checkProposer(x.Proposal, x.plan.config); err != nil {
		return x, err
	}
	if label := x.plan.put.Metadata.GetSensitivity(); label != "" {
		r.notes = append(r.notes, fmt.Sprintf("this also gives the variables the sensitivity %q", label))
	}
	x.plan.conflicts = slices.DeleteFunc(namesIn(x.plan.VariableChanges), func(name string) bool {
		return bytes.Equal(x.plan.before[name].digest(), x.Proposed.Replaces[name])
	})
	return x, r.checkSource(r.sibling(x.plan.config, x.in.From))
}

func (x review) checkConflicts() error {
	if len(x.plan.conflicts) == 0 {
		return nil
	}
	return fault.New(fault.Conflict, "somebody has changed %s in %s since the proposal; deny it, and ask for a new one", strings.Join(x.plan.conflicts, ", "), x.plan.config)
}

// obstacleOf is checkConflicts for the proposer, who may be unable to read the values.
func (r *request) obstacleOf(p approval.Proposal) *string {
	c, err := r.find(r.call.Param("environment"))
	if err != nil || p.Proposed.GetInput() == nil || !r.maySeeNames(c) { // the proposal can still be withdrawn
		return nil
	}
	present, err := r.load(c, 0)
	changed := slices.DeleteFunc(namesIn(p.Proposed.Input), func(name string) bool { return bytes.Equal(present[name].digest(), p.Proposed.Replaces[name]) })
	if err != nil || len(changed) == 0 {
		return nil
	}
	return new("somebody has changed " + strings.Join(changed, ", ") + " since the proposal, so it cannot be applied; withdraw it, and propose the change again")
}

func (r *request) planReview(*conclavev1.ReadProposalRequest) (review, error) {
	return r.planProposal(true, false)
}

func (s *Store) readProposal(_ context.Context, call *engine.Call, in *conclavev1.ReadProposalRequest) (*conclavev1.VariableProposal, error) {
	r, out := s.begin(call), new(conclavev1.VariableProposal)
	p, err := r.proposal()
	if err != nil {
		return nil, err
	}
	if out.Request, err = p.StatusFor(r.caller); err != nil {
		return nil, err
	}
	if p.IsProposer(r.caller) {
		out.Changes = p.Proposed.GetInput()
		out.Obstacle = r.obstacleOf(p)
	}
	x, err := r.planReview(in)
	if err == nil {
		err = r.execute(x.plan, x.in)
	}
	if err == nil {
		x.reveal(call, in.Reveal)
		out.Changes, err = x.plan.VariableChanges, x.checkConflicts()
		out.Changes.RestoredVersion = p.Proposed.Input.RestoredVersion
	} else if len(in.Reveal) > 0 || fault.Is(err, fault.Internal) {
		return nil, err
	}
	if err != nil { // the reviewer can still deny it
		out.Request.CanApprove, out.Request.CannotApprove = false, strings.TrimPrefix(fault.From(err).Msg, "permission denied: ")
	}
	return out, nil
}

// reveal shows the named values, and all references, whose masked text could conceal a host. It
// shows only what the proposal supplies, because stored values require a recorded read.
func (x review) reveal(call *engine.Call, names []string) {
	if x.in.Rollback != 0 || x.in.Restore != "" {
		return
	}
	var revealed []string
	for _, e := range x.plan.View.Entries {
		before, text := x.plan.before[e.Name], x.plan.after[e.Name].verbatim()
		supplied := e.Action != "remove" && !x.plan.kept[e.Name] && (text != before.verbatim() || e.Reference != (before.reference != nil))
		keepsURL := func(v *conclavev1.VariableValue) bool { return v.Name == e.Name && v.From != "" && v.Value == "" }
		if supplied && !slices.ContainsFunc(x.in.Set, keepsURL) && e.GetAfter() != text && (e.Reference || slices.Contains(names, e.Name)) {
			e.After, revealed = &text, append(revealed, e.Name)
		}
	}
	call.AuditList("variables_revealed", revealed)
}

func (r *request) planApplication(in *conclavev1.ApplyProposalRequest) (review, error) {
	x, err := r.planProposal(false, in.Grant)
	if err == nil {
		err = x.checkConflicts()
	}
	if err != nil {
		return x, err
	}
	// A reference that the review did not show could send a credential to a proposed host.
	var users []string
	all := x.plan.after.users()
	for _, name := range namesIn(x.plan.VariableChanges) {
		users = append(users, all[name]...)
	}
	if len(users) == 0 {
		return x, nil
	}
	return x, r.checkBase(x.plan.config, users, x.plan.before, in.BaseVersion)
}

func (s *Store) applyProposal(ctx context.Context, call *engine.Call, in *conclavev1.ApplyProposalRequest) (*conclavev1.VariableChanges, error) {
	r := s.begin(call)
	x, err := r.planApplication(in)
	if err == nil {
		err = r.execute(x.plan, x.in)
	}
	if err != nil {
		return nil, err
	}
	return x.plan.VariableChanges, x.Use(ctx, call, in.Comment)
}
