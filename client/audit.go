package client

import (
	"context"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// AuditQuery selects calls in the namespace of the client. All that is set must fit.
type AuditQuery struct {
	// Path is a secret or folder such as "secret/app", or any path of the API.
	Path string
	// By is the name or id of a caller, or of their entity.
	By string
	// Since is a day before Until if it is zero, and Until is now.
	Since, Until time.Time
	// Limit is how many of the newest calls are wanted: 0 means 100, and 1000 is the most.
	Limit uint32
}

// SearchAudit finds calls in the audit logs of all nodes, the oldest first. It needs the
// capabilities read and sudo on sys/audit-search/PATH.
//
// Nodes that do not answer are no error: the answer names them in Gaps. If it has NextUntil, older
// calls are found with that as Until.
func (c *Client) SearchAudit(ctx context.Context, q AuditQuery) (*conclavev1.AuditSearchResponse, error) {
	in := &conclavev1.AuditSearchRequest{By: q.By, Limit: q.Limit}
	if !q.Since.IsZero() {
		in.Since = timestamppb.New(q.Since)
	}
	if !q.Until.IsZero() {
		in.Until = timestamppb.New(q.Until)
	}
	return exchange(ctx, c, "read", strings.TrimSuffix("sys/audit-search/"+q.Path, "/"), in, new(conclavev1.AuditSearchResponse))
}
