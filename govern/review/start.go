package review

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/iam/twoperson"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/govern/effective"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func checkStart(v *state.View, in *conclavev1.StartAccessReviewRequest) error {
	switch {
	case in.Owner == "" || len(in.Reviewers) == 0:
		return fault.New(fault.Invalid, "specify an owner and at least one reviewer")
	case in.DueSeconds > uint64(maxDue/time.Second):
		return fault.New(fault.Invalid, "a review must be due within one year")
	}
	for path, x := range v.Scan(prefix, "") {
		if engine.SameLabel(x.Owner, in.Owner) {
			return fault.New(fault.AlreadyExists, "the review %s of this owner is still open; sign it off or cancel it", path[len(prefix):])
		}
	}
	return engine.CheckLine("the owner", in.Owner, engine.MaxLabel)
}

func (s *Store) start(ctx context.Context, call *engine.Call, in *conclavev1.StartAccessReviewRequest) (*conclavev1.AccessReview, error) {
	tx, caller := state.Whole(call.Tx), access.CallerOf(ctx)
	if err := checkStart(tx.View, in); err != nil {
		return nil, err
	}
	reviewers, err := twoperson.Resolve(call, s.People, in.Reviewers)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(reviewers, func(a *conclavev1.Approver) bool { return a.Group || !isStarter(a, caller) }) {
		return nil, fault.New(fault.Invalid, "you cannot sign off a review that you start; add another reviewer")
	}
	due := call.Now.Add(cmp.Or(time.Duration(in.DueSeconds)*time.Second, usualDue))
	e := &entry{tx: tx, now: call.Now, AccessReviewRecord: &peerv1.AccessReviewRecord{Author: twoperson.Of(caller), Reviewers: reviewers}}
	e.Review = &conclavev1.AccessReview{
		Id: state.NewID(), Owner: in.Owner, State: open, Reviewers: twoperson.Names(reviewers), Version: 1,
		StartedBy: twoperson.Of(caller).Name, Started: timestamppb.New(call.Now), Due: timestamppb.New(due),
	}
	g, err := s.Effective.Graph(tx.View, call.Now)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(e.noteScope(g), e.collect(g)); err != nil {
		return nil, err
	}
	tx.Guard(fence)
	tx.Put(fence, new(engine.Record))
	call.Audit("review", e.Review.Id)
	return e.describe(), cmp.Or(e.save(), s.announce(e, "review.started"))
}

// isStarter also recognizes the name in a certificate without an entity, as a sign-off does.
func isStarter(person *conclavev1.Approver, c *access.Caller) bool {
	name := person.Name[strings.IndexByte(person.Name, ':')+1:]
	return twoperson.Includes([]*conclavev1.Approver{person}, c) || c.Entity == nil && access.IsCertificate(c.Record) && strings.EqualFold(name, c.Name)
}

func (e *entry) noteScope(g *effective.Graph) error {
	count, err := g.CountOwned(e.Review.Owner)
	if err != nil {
		return err
	}
	if e.Review.Secrets = count; count == 0 {
		return fault.New(fault.Invalid, "no secret has this owner; see 'conclave inventory'")
	}
	gaps, err := readers.Gaps(e.tx.View, e.now, time.Time{})
	e.Review.NotCovered = slices.DeleteFunc(slices.Concat(g.NotCovered, gaps), func(gap string) bool { return gap == effective.BatchTokens }) // the manual says so
	return err
}

func (e *entry) collect(g *effective.Graph) error {
	all, err := g.Assignments(e.Review.Owner)
	if len(all) > maxGrants {
		return fault.New(fault.Exhausted, "the owner's secrets have %d grants, and a review can have %d; "+
			"divide the secrets among several owners, or revoke unused tokens", len(all), maxGrants)
	}
	for _, a := range all {
		e.grants, err = append(e.grants, a.ReviewedGrant), cmp.Or(err, e.saveGrant(a.ReviewedGrant))
	}
	e.Review.Undecided = uint32(len(all))
	return err
}

var errSignedOff = fault.New(fault.Precondition, "the review is signed off and cannot be changed; start a new one")

func (s *Store) cancel(_ context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	e, err := load(state.Whole(call.Tx), call.Now, call.Path)
	if err != nil {
		return nil, err
	}
	if e.Review.State == signedOff {
		return nil, errSignedOff
	}
	e.tx.Delete(prefix + call.Path)
	call.DescribeChange("canceled the access review of %s, which was due on %s and had %d undecided grants",
		e.Review.Owner, e.Review.Due.AsTime().Format(time.DateOnly), e.Review.Undecided)
	return in, s.announce(e, "review.canceled")
}
