package client

import (
	"context"
	"slices"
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
	// RequestID is the ID of a request or event.
	RequestID string
	// Incident is the incident reference or the ID of a break-glass order.
	Incident string
	// Result is "ok", "failed", "unknown", or an error reason such as "denied".
	Result string
	// Kind is "request" or "event". Empty means requests, or both with RequestID, Incident or
	// Follow.
	Kind string
	// AllNamespaces adds the child namespaces in which the caller may search.
	AllNamespaces bool
	// Follow replaces Since and Until. It asks for what was logged since the response that had it
	// as NextFollow. Start with "now".
	Follow string
	// Since is a day before Until if it is zero, and Until is now.
	Since, Until time.Time
	// Limit is how many of the newest calls are wanted: 0 means 100, and 1000 is the most.
	Limit uint32
}

// SearchAudit finds requests and events in the audit logs of all nodes, the oldest first. It needs
// the capabilities read and sudo on sys/audit-search/PATH.
//
// Nodes that do not answer are no error: the answer names them in Gaps. If it has NextUntil, older
// calls are found with that as Until.
func (c *Client) SearchAudit(ctx context.Context, q AuditQuery) (*conclavev1.AuditSearchResponse, error) {
	in := &conclavev1.AuditSearchRequest{
		By: q.By, Limit: q.Limit, RequestId: q.RequestID, Incident: q.Incident, Result: q.Result, Kind: q.Kind, AllNamespaces: q.AllNamespaces, Follow: q.Follow,
	}
	in.Since, in.Until = timestampOrNil(q.Since), timestampOrNil(q.Until)
	return exchange(ctx, c, "read", strings.TrimSuffix("sys/audit-search/"+q.Path, "/"), in, new(conclavev1.AuditSearchResponse))
}

// AuditKeys returns the public keys that verify the cluster's audit checkpoints, in PEM format. See
// audit.ParseKeys.
func (c *Client) AuditKeys(ctx context.Context) ([]byte, error) {
	out, err := exchange(ctx, c, "read", "sys/audit-key", nil, new(conclavev1.AuditKeys))
	return []byte(out.GetKeys()), err
}

// SignAuditCheckpoint has the cluster sign a checkpoint of all audit logs now.
func (c *Client) SignAuditCheckpoint(ctx context.Context) (*conclavev1.AuditCheckpoint, error) {
	return exchange(ctx, c, "write", "sys/audit-checkpoint", nil, new(conclavev1.AuditCheckpoint))
}

// WhatIf replays the audited requests since a time against a proposed text of a policy, and returns
// whose requests would be decided differently. The zero time means 30 days ago. It reads the logs
// to the end, which can take minutes.
func (c *Client) WhatIf(ctx context.Context, name, proposed string, since time.Time) (*conclavev1.WhatIfResponse, error) {
	in := &conclavev1.WhatIfRequest{Policy: proposed, Since: timestampOrNil(since)}
	for {
		out, err := exchange(ctx, c, "write", "sys/policies/what-if/"+name, in, new(conclavev1.WhatIfResponse))
		if in.Continuation = out.GetContinuation(); in.Continuation == "" {
			return out, err
		}
	}
}

// UnusedPermissions returns what no audited request since a time has used of a policy. The zero
// time means 30 days ago.
func (c *Client) UnusedPermissions(ctx context.Context, name string, since time.Time) (*conclavev1.UnusedPermissionsResponse, error) {
	return c.unusedPermissions(ctx, name, nil, since)
}

// maxUnusedOthers is how many other policies a request can name.
const maxUnusedOthers = 10_000

// UnusedPermissionsOfAll is UnusedPermissions for many policies, by name. It reads the logs once
// for all of them, and again for those that change meanwhile.
func (c *Client) UnusedPermissionsOfAll(ctx context.Context, names []string, since time.Time) (map[string]*conclavev1.UnusedPermissionsResponse, error) {
	all := map[string]*conclavev1.UnusedPermissionsResponse{}
	for rest := slices.Clone(names); len(rest) > 0; {
		out, err := c.unusedPermissions(ctx, rest[0], rest[1:min(len(rest), 1+maxUnusedOthers)], since)
		if err != nil {
			return nil, err
		}
		for _, other := range out.Others {
			all[other.Name] = &conclavev1.UnusedPermissionsResponse{Rules: other.Rules, Coverage: other.Coverage}
		}
		all[rest[0]], out.Others = out, nil
		rest = slices.DeleteFunc(rest, func(name string) bool { return all[name] != nil })
	}
	return all, nil
}

func (c *Client) unusedPermissions(ctx context.Context, name string, others []string, since time.Time) (*conclavev1.UnusedPermissionsResponse, error) {
	in := &conclavev1.UnusedPermissionsRequest{Since: timestampOrNil(since), Others: others}
	for {
		out, err := exchange(ctx, c, "read", "sys/policies/unused/"+name, in, new(conclavev1.UnusedPermissionsResponse))
		in.Others = nil
		if in.Continuation = out.GetContinuation(); in.Continuation == "" {
			return out, err
		}
	}
}

func timestampOrNil(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}
