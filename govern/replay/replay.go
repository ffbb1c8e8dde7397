// Package replay evaluates the requests in the audit logs against a policy: against a proposed
// text, to find whom it would lock out, and against the stored one, to find what nobody uses.
//
// Each node evaluates its own log for a few seconds, see node.go. The node that was asked adds the
// results to those of earlier rounds, which the client holds as a continuation.
package replay

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/auditlog/auditsearch"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	usualSpan = 30 * 24 * time.Hour
	// readTime is how long a node reads its log in one round, and answerTime how long it is waited
	// for.
	readTime   = 4 * time.Second
	answerTime = readTime + 6*time.Second
)

// Store answers replays. Set all exported fields.
type Store struct {
	Host       domain.Host
	Mounts     *mount.Router
	Policies   *access.Policies
	Identities *identity.Store
	Tokens     *token.Store
	Log        *audit.Log

	// reading lets one round at a time take a core of this node.
	reading sync.Mutex
}

// Domain is what the store does for core.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{Answer: s.answer, Sys: engine.Administering(impact.Neutral,
		engine.Handle(engine.Write, "policies/what-if/*", "replay the audit log against a proposed policy", s.whatIf).AsReadOnly(),
		engine.Handle(engine.Read, "policies/unused/*", "list the permissions of a policy that nobody has used", s.unused),
	)}
}

func (s *Store) whatIf(ctx context.Context, call *engine.Call, in *conclavev1.WhatIfRequest) (*conclavev1.WhatIfResponse, error) {
	q := &peerv1.ReplayQuery{Name: strings.ToLower(call.Path), Proposed: &in.Policy, Since: in.Since}
	if _, err := proposalOf(q); err != nil {
		return nil, err
	}
	p, err := s.round(ctx, call, q, nil, in.Continuation)
	if err != nil {
		return nil, err
	}
	out := &conclavev1.WhatIfResponse{Denied: p.Tally.Denied, Allowed: p.Tally.Allowed, Coverage: coverageOf(call, p)}
	out.Continuation, err = continuationOf(p)
	return out, err
}

// proposalOf returns nil for an empty text, which stands for deleting the policy.
func proposalOf(q *peerv1.ReplayQuery) (*policy.Policy, error) {
	if strings.TrimSpace(q.GetProposed()) == "" {
		return nil, policy.CheckName(q.Name)
	}
	return policy.Parse(q.Name, []byte(q.GetProposed()))
}

// round has each member that is not done read on, and returns the sum of all rounds.
func (s *Store) round(ctx context.Context, call *engine.Call, q *peerv1.ReplayQuery, others []string, continuation string) (*peerv1.ReplayProgress, error) {
	v := state.Whole(call.Tx).View
	if !auditsearch.Permitted(ctx, call.Now) {
		return nil, fault.New(fault.Denied, "this request reads the audit log, so it also requires the read and sudo capabilities on sys/audit-search")
	}
	q.NamespaceId, q.Position = v.Namespace(), v.PositionOf(access.PoliciesPrefix+q.Name)
	if q.Proposed == nil && q.Position == 0 && q.Name != access.Default {
		return nil, fault.New(fault.NotFound, "there is no such policy; see 'conclave policy list'")
	}
	p, err := resume(q, continuation)
	if err != nil {
		return nil, err
	}
	since, err := auditsearch.Since(v, p.Since.AsTime())
	if err != nil {
		return nil, err
	}
	p.Since = timestamppb.New(since)
	q.Since, q.Until = p.Since, p.Until
	sum := tallyOf(p.Tally)
	if continuation == "" {
		for _, name := range access.Lower(others) {
			sum.addOther(name, v.PositionOf(access.PoliciesPrefix+name))
		}
	}
	q.Others = s.keepExaminable(ctx, call, sum, q.Name)
	return engine.Ask(ctx, call, "replay", func(ctx context.Context) (*peerv1.ReplayProgress, error) {
		s.gather(ctx, q, p, sum)
		return p, nil
	})
}

// resume returns the progress in a continuation, or that of a new replay. The continuation is the
// caller's, and a forged one only falsifies their own result.
func resume(q *peerv1.ReplayQuery, continuation string) (*peerv1.ReplayProgress, error) {
	subject := sha256.Sum256(fmt.Appendf(nil, "%s %s %d %s", q.NamespaceId, q.Name, q.Position, q.GetProposed()))
	now := time.Now() // records have the time of the machine
	p := &peerv1.ReplayProgress{Since: q.Since, Until: timestamppb.New(now), Subject: subject[:]}
	if continuation != "" {
		b, err := base64.RawURLEncoding.DecodeString(continuation)
		if err != nil || proto.Unmarshal(b, p) != nil {
			return nil, fault.New(fault.Invalid, "continuation must be that of the previous response")
		}
	}
	if p.Since == nil {
		p.Since = timestamppb.New(now.Add(-usualSpan))
	}
	switch {
	case !bytes.Equal(p.Subject, subject[:]):
		return nil, fault.New(fault.Conflict, "the policy changed during the replay; start again")
	case !p.Since.AsTime().Before(p.Until.AsTime()):
		return nil, fault.New(fault.Invalid, "since must be in the past")
	}
	return p, nil
}

func continuationOf(p *peerv1.ReplayProgress) (string, error) {
	if !slices.ContainsFunc(slices.Collect(maps.Values(p.Members)), func(r *peerv1.ReplayResult) bool { return r.Rest > 0 }) {
		return "", nil
	}
	b, err := proto.Marshal(p)
	return base64.RawURLEncoding.EncodeToString(b), err
}

func (s *Store) gather(ctx context.Context, q *peerv1.ReplayQuery, p *peerv1.ReplayProgress, sum *tally) {
	members := member.All(s.Host.State())
	results := map[string]*peerv1.ReplayResult{}
	for server, r := range p.Members {
		if results[server] = r; members[server] == nil && r.GetRest() > 0 {
			results[server] = &peerv1.ReplayResult{Failure: "it was removed"}
		}
	}
	replies := member.AskEach[*peerv1.ReplayResult](ctx, s.Host, answerTime, func(server string) proto.Message {
		last, begun := p.Members[server]
		if begun && last.GetRest() == 0 {
			return nil
		}
		own := proto.CloneOf(q)
		own.Before = last.GetRest()
		return own
	})
	for _, reply := range replies {
		r := cmp.Or(reply.Response, &peerv1.ReplayResult{Failure: string(reply.Failure)})
		if r.Tally != nil {
			sum.add(r.Tally)
		}
		r.Tally, results[reply.Server] = nil, r
	}
	p.Members, p.Tally = results, sum.message()
}

func coverageOf(call *engine.Call, p *peerv1.ReplayProgress) *conclavev1.ReplayCoverage {
	c := &conclavev1.ReplayCoverage{Since: p.Since, Until: p.Until, Replayed: p.Tally.Replayed, UnknownReasons: p.Tally.Unknown}
	for _, n := range p.Tally.Unknown {
		c.Unknown += n
	}
	for _, server := range slices.Sorted(maps.Keys(p.Members)) {
		node, r := member.NodeID(server), p.Members[server]
		if r.GetFailure() != "" {
			c.Gaps = append(c.Gaps, &conclavev1.ReplayGap{Node: node, Reason: r.Failure})
			continue
		}
		if c.Nodes = append(c.Nodes, node); r.GetBegins() != nil {
			c.Gaps = append(c.Gaps, &conclavev1.ReplayGap{Node: node, Reason: "its older audit log files were deleted or moved", Before: r.Begins})
		}
	}
	former, err := auditsearch.Unreadable(state.Whole(call.Tx).View, p.Since.AsTime())
	if err != nil {
		former = append(former, &conclavev1.AuditGap{Node: "unknown", Reason: fault.From(err).Msg})
	}
	for _, g := range former {
		c.Gaps = append(c.Gaps, &conclavev1.ReplayGap{Node: g.Node, Reason: g.Reason, Before: g.Before})
	}
	return c
}
