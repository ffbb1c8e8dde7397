package client

import (
	"context"
	"net/url"

	"google.golang.org/grpc/metadata"
)

// WithApproval returns a context whose requests ask for approval where they need it. Such a request
// fails with ErrDenied until it is approved. The same request then succeeds once. The reason is
// shown to the approvers, and must not be empty.
func WithApproval(ctx context.Context, reason string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "conclave-approval-reason", url.PathEscape(reason))
}
