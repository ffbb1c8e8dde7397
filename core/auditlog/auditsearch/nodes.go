package auditsearch

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/iam/sharing"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/engine"
)

const (
	// readTime is how long a node reads its log for one search, and answerTime how long it is
	// waited for.
	readTime   = 5 * time.Second
	answerTime = readTime + 3*time.Second
)

// result is what one node has found.
type result struct {
	node string
	*peerv1.AuditFound
}

// gather searches the logs of all members.
func (s *Store) gather(ctx context.Context, queryFor func(node string) *peerv1.AuditQuery) (all []result) {
	query := func(server string) proto.Message { return queryFor(member.NodeID(server)) }
	for _, reply := range member.AskEach[*peerv1.AuditFound](ctx, s.host, answerTime, query) {
		found := reply.Response
		if reply.Failure != "" {
			found = &peerv1.AuditFound{Failure: string(reply.Failure)}
		}
		all = append(all, result{reply.Node, found})
	}
	return all
}

// answer is that to another member.
func (s *Store) answer(ctx context.Context, message proto.Message) proto.Message {
	if q, ok := message.(*peerv1.AuditQuery); ok {
		return s.read(ctx, q)
	}
	return nil
}

// read searches the log of this node.
func (s *Store) read(ctx context.Context, q *peerv1.AuditQuery) *peerv1.AuditFound {
	ctx, cancel := context.WithTimeout(ctx, readTime)
	defer cancel()
	select {
	case s.turns <- struct{}{}:
		defer func() { <-s.turns }()
	case <-ctx.Done():
		return &peerv1.AuditFound{Failure: "it is busy with other searches"}
	}
	query := audit.Query{
		Namespace: q.Namespace, Below: q.Below, NamespacePaths: q.NamespacePaths, Paths: q.Paths, By: q.By, Entity: q.EntityId, OtherEntities: q.OtherEntityIds,
		ID: q.RequestId, Incidents: q.Incidents, Result: q.Result, Events: wantsEvents(q), NoRequests: q.Kind == kindEvent,
		Since: q.Since.AsTime(), Until: q.Until.AsTime(), Limit: int(min(max(q.Limit, 1), maxLimit)),
	}
	var found audit.Found
	var next audit.Position
	var err error
	if q.From == nil {
		found, err = s.log.Search(ctx, query)
	} else {
		found.Calls, next, err = s.log.Tail(ctx, query, audit.Position(*q.From))
	}
	if err != nil {
		s.host.Logger().Error("the audit log cannot be searched", "cause", err)
		return &peerv1.AuditFound{Failure: "it cannot read its audit log; see its server log"}
	}
	if lost := s.lost(); lost.After(query.Since) {
		found.Begins = lost
	}
	out := &peerv1.AuditFound{Reached: optional(found.Reached), Begins: optional(found.Begins), Next: uint64(next), Indexed: true}
	for _, c := range found.Calls {
		e := entryOf(c, query.NamespaceOf(c.Request))
		if q.UnstoredCertificates {
			if c.Response == nil || c.Response.Field("stored") != "false" {
				continue
			}
			e.Details = map[string]string{}
			for _, f := range c.Response.Fields {
				e.Details[f.Name] = f.Value
			}
		}
		out.Entries = append(out.Entries, e)
	}
	return out
}

// wantsEvents includes events by default only in a search by request or incident, and in a tail.
func wantsEvents(q *peerv1.AuditQuery) bool {
	return q.Kind == kindEvent || q.Kind == "" && (q.RequestId != "" || len(q.Incidents) > 0 || q.From != nil)
}

func optional(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}

// maxDetail bounds a detail of an event, so that a full page fits into a message between members.
const maxDetail = 512

func entryOf(c audit.Call, namespace string) *conclavev1.AuditEntry {
	r := c.Request
	e := &conclavev1.AuditEntry{
		Time: timestamppb.New(r.Time), RequestId: r.ID, Namespace: namespace, Verb: r.Verb, Path: r.Path, Remote: r.Remote, Result: c.Result(),
		IdentityKind: r.Identity.Kind, IdentityName: r.Identity.Name, IdentityId: r.Identity.ID,
		EntityId: r.Field("entity"), SharedBy: r.Field(sharing.GiverField),
	}
	add := func(fields []audit.Field, wanted func(name string) bool) {
		for _, f := range fields {
			if !wanted(f.Name) {
				continue
			}
			if e.Details == nil {
				e.Details = map[string]string{}
			}
			if e.Details[f.Name] = f.Value; len(f.Value) > maxDetail {
				e.Details[f.Name] = strings.ToValidUTF8(f.Value[:maxDetail], "") + "..."
			}
		}
	}
	switch {
	case r.Kind == audit.Event:
		e.Verb = kindEvent
		add(r.Fields, func(string) bool { return true })
	case cmp.Or(r.Field("implied_by"), r.Path) == "sys/move":
		add(r.Fields, func(name string) bool { return name == "from" || name == "to" || name == "copy" })
	case strings.HasPrefix(r.Field("implied_by"), "sys/teams/"):
		add(r.Fields, func(name string) bool { return name == "implied_by" || name == "member" || name == "dry_run" })
	case c.Response != nil && c.Response.Error == "":
		add(c.Response.Fields, engine.SaysWhatChanged)
		if e.Details["member_name"] != "" {
			add(r.Fields, func(name string) bool { return name == "dry_run" })
		}
	}
	return e
}

// merge keeps the newest entries of the time that every node which has answered has searched in
// full, so that a search which goes on from there misses nothing and repeats nothing.
func merge(all []result, limit int) *conclavev1.AuditSearchResponse {
	out := new(conclavev1.AuditSearchResponse)
	var floor time.Time
	for _, r := range all {
		switch {
		case r.Failure != "":
			out.Gaps = append(out.Gaps, &conclavev1.AuditGap{Node: r.node, Reason: r.Failure})
		case r.Begins != nil:
			out.Gaps = append(out.Gaps, &conclavev1.AuditGap{Node: r.node, Reason: "its older audit log files were deleted or moved", Before: r.Begins})
		}
		if r.Reached != nil && r.Reached.AsTime().After(floor) {
			floor = r.Reached.AsTime()
		}
		for _, e := range slices.Backward(r.Entries) {
			e.Node = r.node
			out.Entries = append(out.Entries, e)
		}
	}
	slices.SortStableFunc(out.Entries, byTime)
	if n := len(out.Entries); n > limit {
		if oldest := out.Entries[n-limit].Time.AsTime(); oldest.After(floor) && out.Entries[0].Time.AsTime().Before(oldest) {
			floor = oldest
		}
	}
	out.Entries = slices.DeleteFunc(out.Entries, func(e *conclavev1.AuditEntry) bool { return e.Time.AsTime().Before(floor) })
	out.NextUntil = optional(floor)
	return out
}

func byTime(a, b *conclavev1.AuditEntry) int { return a.Time.AsTime().Compare(b.Time.AsTime()) }
