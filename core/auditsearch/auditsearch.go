// Package auditsearch finds calls in the audit logs of all nodes.
//
// Each node has only the records of the calls that it has judged. The node that is asked authorises
// the search, has every member read its own log, and merges what they find. Nothing is indexed or
// stored.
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
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/identity"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/sharing"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	usualLimit, maxLimit = 100, 1000
	usualSpan            = 24 * time.Hour
)

// Ask brings a member a message and returns its answer.
type Ask func(ctx context.Context, server string, message proto.Message) (proto.Message, error)

// Store answers searches. Make it with New.
type Store struct {
	host   domain.Host
	mounts *mount.Router
	log    *audit.Log
	self   string
	ask    Ask
	// turns bounds how many searches read the log of this node at once.
	turns chan struct{}
}

// New returns the store of the node with the server id self.
func New(host domain.Host, mounts *mount.Router, log *audit.Log, self string, ask Ask) *Store {
	return &Store{host: host, mounts: mounts, log: log, self: self, ask: ask, turns: make(chan struct{}, 2)}
}

// Domain is what the store does for core. The route takes sudo, so that a rule which lets somebody
// read everything below sys/ does not open the audit log.
func (s *Store) Domain() domain.Domain {
	search := engine.Handle(engine.Read, "audit-search/*", "search the audit logs of all nodes", s.search)
	search.Sudo = true
	return domain.Domain{Sys: []engine.Route{search}, Answer: s.answer}
}

func (s *Store) search(ctx context.Context, call *engine.Call, in *conclavev1.AuditSearchRequest) (*conclavev1.AuditSearchResponse, error) {
	q, err := s.query(call, in)
	if err != nil {
		return nil, err
	}
	return engine.Ask(ctx, call, "search", func(ctx context.Context) (*conclavev1.AuditSearchResponse, error) {
		return merge(s.gather(ctx, q), int(q.Limit)), nil
	})
}

func (s *Store) query(call *engine.Call, in *conclavev1.AuditSearchRequest) (q *peerv1.AuditQuery, err error) {
	// Records have the time of a node's own clock, which may be ahead of the cluster's.
	since, until := call.Now.Add(-usualSpan), call.Now.Add(usualSpan)
	if in.Until != nil {
		until = in.Until.AsTime()
		since = until.Add(-usualSpan)
	}
	if in.Since != nil {
		since = in.Since.AsTime()
	}
	switch {
	case in.Limit > maxLimit:
		return nil, fault.New(fault.Invalid, "limit must be at most %d; to continue a search, pass next_until as until", maxLimit)
	case !since.Before(until):
		return nil, fault.New(fault.Invalid, "since must be in the past and before until")
	}
	if err := engine.CheckLine("by", in.By, 255); err != nil {
		return nil, err
	}
	tx := state.Whole(call.Tx)
	q = &peerv1.AuditQuery{Paths: s.spellings(tx.View, call.Path), By: in.By, Limit: cmp.Or(in.Limit, usualLimit)}
	if q.Namespace, err = tx.View.Path(); err != nil {
		return nil, err
	}
	if above, inside := tx.View.Above(); inside {
		// Records name a namespace by its path, which another tenant may have had before.
		name := q.Namespace[strings.LastIndexByte(q.Namespace, '/')+1:]
		record, err := state.Read(above.Begin(false), state.NamespacesPrefix+name, new(peerv1.NamespaceRecord))
		if err != nil {
			return nil, err
		}
		if created := time.Unix(record.Created, 0); created.After(since) {
			since = created
		}
	}
	q.Since, q.Until = timestamppb.New(since), timestamppb.New(until)
	if in.By != "" {
		q.EntityId, err = identity.Named(tx, in.By)
	}
	return q, err
}

// spellings are the paths of calls about a secret or folder: for secret/app also secret/data/app,
// secret/metadata/app and so on.
func (s *Store) spellings(v *state.View, path string) []string {
	if path == "" {
		return nil
	}
	all := []string{path, sharing.Path + path}
	m, rest := s.mounts.Of(v, path)
	if m == nil || !m.Secrets() || rest == "" {
		return all
	}
	for i := range m.Engine.Routes {
		if before, ok := strings.CutSuffix(m.Engine.Routes[i].Pattern, "*"); ok {
			all = append(all, strings.TrimSuffix(path, rest)+before+rest)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}
