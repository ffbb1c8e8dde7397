package client

import (
	"context"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Access reports effective access, and manages access reviews.
type Access struct{ cluster *Client }

// Access returns the client for effective access.
func (c *Client) Access() Access { return Access{c} }

const (
	accessExceptionsPath = "sys/access/exceptions"
	accessReviewsPath    = "sys/access/reviews"
	// accessPage is large, because each page evaluates all access. The cluster shortens a page that
	// would not fit in a response.
	accessPage = 50_000
)

// Checklist computes the rollout checklist.
func (c *Client) Checklist(ctx context.Context) (*conclavev1.Checklist, error) {
	return exchange(ctx, c, "read", "sys/checklist", &conclavev1.ChecklistRequest{Fresh: true}, new(conclavev1.Checklist))
}

// Who lists who has access to a secret or an API path.
func (a Access) Who(ctx context.Context, path string) (*conclavev1.AccessWho, error) {
	var all []*conclavev1.AccessGrant
	for request := (&conclavev1.AccessWhoRequest{Limit: accessPage}); ; {
		page, err := exchange(ctx, a.cluster, "read", "sys/access/who/"+path, request, new(conclavev1.AccessWho))
		if err != nil {
			return nil, err
		}
		if all, request.After = append(all, page.Grants...), page.GetNextAfter(); request.After == "" {
			page.Grants = all
			return page, nil
		}
	}
}

// What lists the secrets that an identity has access to.
func (a Access) What(ctx context.Context, identity string) (*conclavev1.AccessWhat, error) {
	var all []*conclavev1.AccessGrant
	for request := (&conclavev1.AccessWhatRequest{Identity: identity, Limit: accessPage}); ; {
		page, err := exchange(ctx, a.cluster, "read", "sys/access/what", request, new(conclavev1.AccessWhat))
		if err != nil {
			return nil, err
		}
		if all, request.After = append(all, page.Grants...), page.GetNextAfter(); request.After == "" {
			page.Grants = all
			return page, nil
		}
	}
}

// Crossings lists the identities that reach across environments, and the exceptions.
func (a Access) Crossings(ctx context.Context) (*conclavev1.AccessCrossings, error) {
	return exchange(ctx, a.cluster, "read", "sys/access/crossings", new(conclavev1.AccessCrossingsRequest), new(conclavev1.AccessCrossings))
}

// RequestException asks that an identity may reach across environments.
func (a Access) RequestException(ctx context.Context, e *conclavev1.AccessException) (*conclavev1.AccessException, error) {
	return exchange(ctx, a.cluster, "write", accessExceptionsPath, e, new(conclavev1.AccessException))
}

// ApproveException approves the exception with an ID.
func (a Access) ApproveException(ctx context.Context, id string) (*conclavev1.AccessException, error) {
	return exchange(ctx, a.cluster, "write", accessExceptionsPath+"/"+id+"/approve", new(conclavev1.Nothing), new(conclavev1.AccessException))
}

// DeleteException deletes the exception with an ID.
func (a Access) DeleteException(ctx context.Context, id string) error {
	_, err := a.cluster.Call(ctx, "delete", accessExceptionsPath+"/"+id, nil)
	return err
}

// StartReview collects the grants of an owner's secrets for a review.
func (a Access) StartReview(ctx context.Context, r *conclavev1.StartAccessReviewRequest) (*conclavev1.AccessReview, error) {
	return exchange(ctx, a.cluster, "write", accessReviewsPath, r, new(conclavev1.AccessReview))
}

// Reviews lists the reviews without their grants, the newest first.
func (a Access) Reviews(ctx context.Context) (*conclavev1.AccessReviews, error) {
	return exchange(ctx, a.cluster, "read", accessReviewsPath, new(conclavev1.NamesRequest), new(conclavev1.AccessReviews))
}

// Review returns a review with its grants.
func (a Access) Review(ctx context.Context, id string) (*conclavev1.AccessReview, error) {
	return exchange(ctx, a.cluster, "read", accessReviewsPath+"/"+id, new(conclavev1.Nothing), new(conclavev1.AccessReview))
}

// Decide records which grants to keep and which to remove.
func (a Access) Decide(ctx context.Context, id string, d *conclavev1.AccessReviewDecisions) (*conclavev1.AccessReview, error) {
	return exchange(ctx, a.cluster, "write", accessReviewsPath+"/"+id+"/decide", d, new(conclavev1.AccessReview))
}

// SignOff applies the removals of a review, unless its decisions have changed since it was read.
func (a Access) SignOff(ctx context.Context, seen *conclavev1.AccessReview) (*conclavev1.AccessReview, error) {
	request := &conclavev1.AccessReviewSignOff{Version: seen.GetVersion()}
	return exchange(ctx, a.cluster, "write", accessReviewsPath+"/"+seen.GetId()+"/sign-off", request, new(conclavev1.AccessReview))
}

// CancelReview deletes a review that is not signed off.
func (a Access) CancelReview(ctx context.Context, id string) error {
	_, err := a.cluster.Call(ctx, "delete", accessReviewsPath+"/"+id, nil)
	return err
}
