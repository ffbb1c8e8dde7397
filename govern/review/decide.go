package review

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/twoperson"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/govern/effective"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
)

// forReviewer returns the open review of a request, if the caller is one of its reviewers.
func forReviewer(caller *access.Caller, call *engine.Call) (*entry, error) {
	e, err := named(call)
	if err = cmp.Or(err, twoperson.CheckPerson(caller)); err != nil {
		return nil, err
	}
	if !twoperson.Includes(e.Reviewers, caller) {
		return nil, fault.New(fault.Denied, "permission denied: the reviewers are %s", strings.Join(e.Review.Reviewers, ", "))
	}
	if e.Review.State == signedOff {
		return nil, errSignedOff
	}
	return e, nil
}

func isOwn(g *conclavev1.ReviewedGrant, e *access.Entity) bool {
	return slices.ContainsFunc(g.EntityIds, func(id string) bool { return id == e.ID || slices.Contains(e.Merged, id) })
}

// decisionsIn returns the decisions by grant.
func decisionsIn(in *conclavev1.AccessReviewDecisions) (map[string]string, error) {
	all := map[string]string{}
	for _, id := range in.Keep {
		all[id] = keep
	}
	for _, id := range in.Remove {
		if all[id] == keep {
			return nil, fault.New(fault.Invalid, "a grant cannot be both kept and removed")
		}
		all[id] = remove
	}
	return all, nil
}

func decide(ctx context.Context, call *engine.Call, in *conclavev1.AccessReviewDecisions) (*conclavev1.AccessReview, error) {
	caller := access.CallerOf(ctx)
	e, err := forReviewer(caller, call)
	if err != nil {
		return nil, err
	}
	decisions, err := decisionsIn(in)
	if err != nil {
		return nil, err
	}
	counts := map[string]uint32{}
	for _, g := range e.grants {
		switch decision := decisions[g.Id]; {
		case decision == keep && isOwn(g, caller.Entity):
			return nil, fault.New(fault.Denied, "permission denied: the grant %s (%s) is your own, so another reviewer must keep it", g.Id, g.Identity)
		case decision != "":
			g.Decision, g.DecidedBy = decision, twoperson.Of(caller).Name
			err = cmp.Or(err, e.saveGrant(g))
			delete(decisions, g.Id)
		}
		counts[g.Decision]++
	}
	switch {
	case len(decisions) > 0:
		return nil, fault.New(fault.Invalid, "the review does not have %d of these grants; see 'conclave access review show %s'", len(decisions), advice.Quote(call.Path))
	case counts[remove] > maxRemovals:
		return nil, fault.New(fault.Exhausted, "a review can remove at most %d grants; remove the rest in the next review", maxRemovals)
	}
	r := e.Review
	r.Kept, r.Removed, r.Undecided, r.Version = counts[keep], counts[remove], counts[""], r.Version+1
	return e.describe(), cmp.Or(err, e.save())
}

func (s *Store) signOff(ctx context.Context, call *engine.Call, in *conclavev1.AccessReviewSignOff) (*conclavev1.AccessReview, error) {
	caller := access.CallerOf(ctx)
	e, err := forSigner(caller, call)
	if err != nil {
		return nil, err
	}
	r := e.Review
	switch {
	case r.Undecided > 0:
		return nil, fault.New(fault.Precondition, "grants without a decision: %d; see 'conclave access review show %s'", r.Undecided, advice.Quote(r.Id))
	case in.Version != r.Version:
		return nil, fault.New(fault.Precondition, "the decisions have changed; check them again with 'conclave access review show %s'", advice.Quote(r.Id))
	}
	g, err := s.Effective.Graph(e.tx.View, e.now)
	if err != nil {
		return nil, err
	}
	removed := map[string]bool{} // false for those that are kept
	for _, grant := range e.grants {
		removed[grant.Id] = grant.Decision == remove
	}
	if err := e.checkRemovals(g, removed); err != nil {
		return nil, err
	}
	withdrawals, err := g.Remove(ctx, call, s.Managers, removed)
	if err != nil {
		return nil, err
	}
	r.State, r.SignedOffBy, r.SignedOff = signedOff, twoperson.Of(caller).Name, timestamppb.New(e.now)
	call.Audit("removed", fmt.Sprint(r.Removed))
	e.auditRemovals(withdrawals)
	return e.describe(), cmp.Or(e.save(), s.announce(e, "review.signed_off"))
}

// checkRemovals fails unless all removals would take effect.
func (e *entry) checkRemovals(g *effective.Graph, removed map[string]bool) error {
	current, err := g.Assignments(e.Review.Owner)
	if err != nil {
		return err
	}
	for _, grant := range e.grants {
		closed := func(name string) bool { return strings.HasPrefix(grant.Example, name+"/") }
		if removed[grant.Id] && slices.ContainsFunc(g.Closed, closed) {
			return fault.New(fault.Precondition, "the grant %s cannot be removed while the namespace of %s is sealed or locked", grant.Id, grant.Example)
		}
	}
	revoked := g.AlsoRevoked(removed)
	if err := e.checkKept(revoked); err != nil {
		return err
	}
	current = slices.DeleteFunc(current, func(a *effective.Assignment) bool { return revoked[a.Id] != "" })
	var added []*effective.Assignment
	for _, a := range current {
		if unwanted, reviewed := removed[a.Id]; !reviewed {
			added = append(added, a)
		} else if unwanted && a.Manual {
			return fault.New(fault.Precondition, "%s still has the grant %s (%s), which an operator must remove before the sign-off", a.Identity, a.Id, a.Through)
		}
	}
	if err := e.checkReplaced(current, removed); err != nil {
		return err
	}
	if len(added) > 0 {
		e.Review.NotCovered = append(e.Review.NotCovered, describeAdded(added))
	}
	return e.checkPromoted(added)
}

// checkKept rejects a removal that would revoke a token which the review keeps.
func (e *entry) checkKept(revoked map[string]string) error {
	for _, g := range e.grants {
		if cause := revoked[g.Id]; cause != "" && g.Decision == keep {
			return fault.New(fault.Precondition, "removing %s would also revoke the kept grant %s (%s); keep both, or remove both", cause, g.Id, g.Through)
		}
	}
	return nil
}

func describeAdded(added []*effective.Assignment) string {
	const maxNamed = 20
	text := fmt.Sprintf("Grants that were added after the review started: %d.", len(added))
	for _, a := range added[:min(len(added), maxNamed)] {
		text += fmt.Sprintf(" %s has %s.", a.Identity, a.Through)
	}
	return text
}

// checkPromoted rejects a removal whose access the identity has received again through another
// policy, such as a higher team role.
func (e *entry) checkPromoted(added []*effective.Assignment) error {
	for _, g := range e.grants {
		for _, a := range added {
			isSameHolder := a.Namespace == g.Namespace && a.Identity == g.Identity
			if g.Decision == remove && isSameHolder && a.Repeats(g) {
				return fault.New(fault.Precondition, "%s would keep access to %s through a grant that is newer than the review (%s); "+
					"remove that grant, or change the decision", a.Identity, g.Example, a.Through)
			}
		}
	}
	return nil
}

// checkReplaced rejects a removal that would have no effect, because the identity has received the
// same policy again since the start. A reissued certificate is the usual cause.
func (e *entry) checkReplaced(current []*effective.Assignment, removed map[string]bool) error {
	type holding struct{ namespace, identity, policy string }
	decisions := map[holding]string{}
	for _, g := range e.grants {
		for _, name := range g.Policies {
			if h := (holding{g.Namespace, g.Identity, name}); decisions[h] != keep {
				decisions[h] = g.Decision
			}
		}
	}
	for _, a := range current {
		_, reviewed := removed[a.Id]
		for _, name := range a.Policies {
			if !reviewed && decisions[holding{a.Namespace, a.Identity, name}] == remove {
				return fault.New(fault.Precondition, "%s would keep the policy %s through a grant that is newer than the review (%s); "+
					"have an operator remove that grant, or change the decision", a.Identity, name, a.Through)
			}
		}
	}
	return nil
}

// auditRemovals writes an event for each, because the sign-off's own record names no role or group.
func (e *entry) auditRemovals(withdrawals map[string]effective.Withdrawal) {
	for _, g := range e.grants {
		if g.Decision != remove {
			continue
		}
		fields := []audit.Field{
			{Name: "review", Value: e.Review.Id}, {Name: "holder", Value: g.Identity}, {Name: "through", Value: g.Through}, {Name: "policies", Value: strings.Join(g.Policies, ",")},
		}
		w := withdrawals[g.Id]
		if w.Namespace != "" {
			fields = append(fields, audit.Field{Name: "namespace", Value: w.Namespace})
		}
		if len(w.Requests) > 0 {
			fields = append(fields, audit.Field{Name: withdrawal.Field, Value: strings.Join(w.Requests, "\n")})
		}
		e.tx.Audit("access/removed", fields...)
	}
}

func forSigner(caller *access.Caller, call *engine.Call) (*entry, error) {
	e, err := forReviewer(caller, call)
	if err != nil {
		return nil, err
	}
	return e, twoperson.Check(e.Author, caller)
}

func checkSigner(ctx context.Context, call *engine.Call) error {
	_, err := forSigner(access.CallerOf(ctx), call)
	return err
}
