// Package review keeps access reviews: the grants of an owner's secrets at one time, a decision
// about each, and the sign-off that applies the removals
// (docs/internals/design/governance.md#access-reviews).
package review

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/iam/twoperson"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/govern/effective"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// prefix has the reviews by ID. Index.Owner is the owner until the sign-off.
	prefix = "core/access-reviews/"
	// grantsPrefix has REVIEW/GRANT. A grant changes only together with its review.
	grantsPrefix = "core/access-review-grants/"
	// fence makes concurrent starts conflict.
	fence = "core/access-reviews-fence"

	day              = 24 * time.Hour
	usualDue, maxDue = 14 * day, 366 * day
	retention        = 3 * 366 * day
	// maxGrants and maxRemovals keep a start and a sign-off within one transaction each.
	maxGrants, maxRemovals = 3000, 1000
)

// The states of a review, and the decisions.
const (
	open, overdue, signedOff = "open", "overdue", "signed-off"
	keep, remove             = "keep", "remove"
)

// Store keeps the reviews. Set all exported fields.
type Store struct {
	Host      domain.Host
	Effective *effective.Store
	People    people.Directory
	Managers  effective.Managers

	// open and overdue are the leader's counts.
	open, overdue atomic.Int64
}

// Domain has the routes, the records and the reminders.
func (s *Store) Domain() domain.Domain {
	const one = "access/reviews/{id}"
	start := engine.Handle(engine.Write, "access/reviews", "start an access review", s.start).Affecting(impact.Describe)
	cancel := engine.Handle(engine.Delete, one, "cancel an access review", s.cancel)
	start.Sudo, cancel.Sudo = true, true // the reviewers get to change roles and groups
	all := engine.Handle(engine.Read, "access/reviews", "list access reviews", list)
	all.Open, all.UnlessGranted, all.CheckApprover = true, true, checkLister
	return domain.Domain{
		Metrics:       s,
		Records:       engine.Declare(engine.RestoreWithCluster, prefix+"*", grantsPrefix+"*", fence),
		JobsWhileHeld: []cluster.Job{{Name: "access-reviews", Run: s.run}},
		Tidy:          []domain.Search{{Job: "retention", Every: time.Minute, Find: orphans, WhileHeld: true}},
		Sys: engine.Administering(impact.Neutral,
			start, cancel, all,
			engine.Handle(engine.Read, one, "read an access review with its grants", read),
			engine.Handle(engine.Write, one+"/decide", "keep or remove grants of an access review", decide),
			engine.Handle(engine.Write, one+"/sign-off", "sign off an access review and apply its removals", s.signOff).Approving(checkSigner).
				Affecting(impact.Describe).WithAccess(impact.Withdraws),
		),
	}
}

// entry is a review in a transaction.
type entry struct {
	*peerv1.AccessReviewRecord
	tx     *state.Tx
	now    time.Time
	grants []*conclavev1.ReviewedGrant
}

// load omits the grants.
func load(tx *state.Tx, now time.Time, id string) (*entry, error) {
	r, err := state.Read(tx, prefix+id, new(peerv1.AccessReviewRecord))
	if err != nil || r.Review == nil {
		return nil, fault.Wrap(err, fault.NotFound, "there is no such review; see 'conclave access review list'")
	}
	if r.Review.State == open && now.After(r.Review.Due.AsTime()) {
		r.Review.State = overdue
	}
	return &entry{AccessReviewRecord: r, tx: tx, now: now}, nil
}

// named returns the review of a request, with its grants.
func named(call *engine.Call) (*entry, error) {
	e, err := load(state.Whole(call.Tx), call.Now, call.Path)
	if err != nil {
		return nil, err
	}
	e.grants, err = Grants(e.tx.View, call.Path)
	return e, err
}

// Grants returns the grants of a review with their decisions.
func Grants(v *state.View, id string) (all []*conclavev1.ReviewedGrant, err error) {
	for path := range v.Scan(grantsPrefix+id+"/", "") {
		g, err := state.Read(v.Begin(false), path, new(conclavev1.ReviewedGrant))
		if err != nil {
			return nil, err
		}
		all = append(all, g)
	}
	slices.SortFunc(all, effective.CompareGrants)
	return all, nil
}

func (e *entry) save() error {
	index := engine.Index{Owner: e.Review.Owner}
	if e.Review.State == signedOff {
		index = engine.Index{Expires: e.now.Add(retention).Unix()}
	}
	return state.WriteIndexed(e.tx, prefix+e.Review.Id, e.AccessReviewRecord, index)
}

func (e *entry) saveGrant(g *conclavev1.ReviewedGrant) error {
	return state.Write(e.tx, grantsPrefix+e.Review.Id+"/"+g.Id, g, 0)
}

func (e *entry) describe() *conclavev1.AccessReview {
	out := proto.CloneOf(e.Review)
	out.Grants = e.grants
	return out
}

func (s *Store) announce(e *entry, event string) error {
	r := e.Review
	return s.Host.Raise(e.tx, e.now, event, map[string]any{
		"review": r.Id, "owner": r.Owner, "reviewers": strings.Join(r.Reviewers, ","), "due": r.Due.AsTime().Format(time.RFC3339),
	})
}

// All returns the reviews of a namespace without their grants, the newest first.
func All(v *state.View, now time.Time) ([]*conclavev1.AccessReview, error) {
	return matching(v, now, func(*entry) bool { return true })
}

func matching(v *state.View, now time.Time, wanted func(*entry) bool) (all []*conclavev1.AccessReview, err error) {
	for path := range v.Scan(prefix, "") {
		e, err := load(v.Begin(false), now, path[len(prefix):])
		if err != nil {
			return nil, err
		}
		if wanted(e) {
			all = append(all, e.Review)
		}
	}
	slices.SortFunc(all, func(a, b *conclavev1.AccessReview) int { return strings.Compare(pageKey(a), pageKey(b)) })
	return all, nil
}

func pageKey(r *conclavev1.AccessReview) string { return engine.NewestFirst(r.Started.AsTime(), r.Id) }

const listPath = "sys/access/reviews"

// checkLister also answers permission checks, with which clients decide whether to request the
// list.
func checkLister(ctx context.Context, call *engine.Call) error {
	by, path := access.CallerOf(ctx), access.CalledBy(ctx).From+listPath
	if err := approval.CheckNotDenied(by, path, call.Now); err != nil {
		return err
	}
	if !by.May(policy.Read, path, call.Now) && !by.May(policy.Read, path+"/ID", call.Now) {
		return fault.New(fault.Denied, "permission denied: listing reviews requires read on %q, or on %q for your own", path, path+"/*")
	}
	return nil
}

// list returns only a reviewer's own reviews, unless the caller can read the path of the list.
func list(ctx context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.AccessReviews, error) {
	if err := checkLister(ctx, call); err != nil {
		return nil, err
	}
	by, path := access.CallerOf(ctx), access.CalledBy(ctx).From+listPath
	oversees := by.May(policy.Read, path, call.Now)
	all, err := matching(state.Whole(call.Tx).View, call.Now, func(e *entry) bool {
		return oversees || twoperson.Includes(e.Reviewers, by) && by.May(policy.Read, path+"/"+e.Review.Id, call.Now)
	})
	all, next := engine.Page(all, in.After, in.Limit, pageKey)
	return &conclavev1.AccessReviews{Reviews: all, NextAfter: next}, err
}

func read(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.AccessReview, error) {
	e, err := named(call)
	if err != nil {
		return nil, err
	}
	return e.describe(), nil
}

// orphans finds the grants of reviews that were canceled or have expired.
func orphans(v *state.View, _ time.Time) (found []string) {
	for after, more := "", true; more; {
		more = false
		for path := range v.Scan(grantsPrefix, after) {
			if id, _, _ := strings.Cut(path[len(grantsPrefix):], "/"); v.Index(prefix+id) != nil {
				after, more = grantsPrefix+id+"0", true // "0" follows "/"
				break
			}
			found = append(found, path)
		}
	}
	return found
}
