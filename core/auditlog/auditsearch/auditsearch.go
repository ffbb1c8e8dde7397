// Package auditsearch finds requests and events in the audit logs of all nodes.
//
// Each node has only the records of the requests that it has evaluated. The node that is asked
// authorizes the search, has every member read its own log, and merges what they find.
package auditsearch

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/iam/sharing"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	usualLimit, maxLimit = 100, 1000
	usualSpan            = 24 * time.Hour

	routePath              = "sys/audit-search"
	kindRequest, kindEvent = "request", "event"
)

// Permitted reports whether the caller of a route may search the whole log of its namespace.
func Permitted(ctx context.Context, now time.Time) bool {
	return access.CallerOf(ctx).May(policy.Read|policy.Sudo, access.CalledBy(ctx).From+routePath, now)
}

// Store answers searches. Make it with New.
type Store struct {
	host   domain.Host
	mounts *mount.Router
	people people.Directory
	log    *audit.Log
	// lost is checkpoint.Store.UnrecordedLoss.
	lost func() time.Time
	// turns bounds how many searches read the log of this node at once.
	turns chan struct{}
}

// New returns a store that searches the given log.
func New(host domain.Host, mounts *mount.Router, names people.Directory, log *audit.Log, lost func() time.Time) *Store {
	return &Store{host: host, mounts: mounts, people: names, log: log, lost: lost, turns: make(chan struct{}, 2)}
}

// Domain is what the store does for core. The route takes sudo, so that a rule which lets somebody
// read everything below sys/ does not open the audit log.
func (s *Store) Domain() domain.Domain {
	search := engine.Handle(engine.Read, "audit-search/*", "search the audit logs of all nodes", s.search)
	search.Sudo = true
	return domain.Domain{
		Sys: engine.Administering(impact.Neutral, search), Answer: s.answer,
		JobsWhileHeld: []cluster.Job{{Name: "audit-logs", Run: s.keepRegister}},
	}
}

func (s *Store) search(ctx context.Context, call *engine.Call, in *conclavev1.AuditSearchRequest) (*conclavev1.AuditSearchResponse, error) {
	q, err := s.query(call, in)
	if err != nil {
		return nil, err
	}
	positions, err := positionsIn(in.Follow)
	if err != nil {
		return nil, err
	}
	found, err := engine.Ask(ctx, call, "search", func(ctx context.Context) (*conclavev1.AuditSearchResponse, error) {
		q := s.withOrders(ctx, q)
		if in.Follow != "" {
			return s.follow(ctx, q, positions), nil
		}
		return s.Search(ctx, q), nil
	})
	if err != nil {
		return nil, err
	}
	out, caller := proto.CloneOf(found), access.CallerOf(ctx)
	permitted := func(namespace string) bool {
		below := strings.Trim(strings.TrimPrefix(namespace, q.Namespace), "/")
		return below == "" || in.AllNamespaces && caller.May(policy.Read|policy.Sudo, access.CalledBy(ctx).From+path.Join(below, routePath, call.Path), call.Now)
	}
	out.Entries = slices.DeleteFunc(out.Entries, func(e *conclavev1.AuditEntry) bool {
		ownPoll := in.Follow != "" && e.IdentityId == caller.ID && strings.HasPrefix(e.Path, routePath)
		return ownPoll || !permitted(e.Namespace)
	})
	for _, namespace := range q.NamespacePaths {
		if !permitted(namespace) {
			out.NamespacesLeftOut++
		}
	}
	return out, nil
}

// Search returns what all members find for a query. It authorizes nothing, and the caller should
// hold no keys.
func (s *Store) Search(ctx context.Context, q *peerv1.AuditQuery) *conclavev1.AuditSearchResponse {
	out := merge(s.gather(ctx, func(string) *peerv1.AuditQuery { return q }), int(q.Limit))
	err := domain.Read(s.host, func(root *state.View) error {
		gaps, err := Unreadable(root, q.Since.AsTime())
		out.Gaps = append(out.Gaps, gaps...)
		return err
	})
	if err != nil {
		out.Gaps = append(out.Gaps, &conclavev1.AuditGap{Node: member.NodeID(s.host.Self()), Reason: "it cannot list the audit logs of former nodes: " + fault.From(err).Msg})
	}
	return out
}

// withOrders adds to an incident the IDs of its orders, by which requests name them.
func (s *Store) withOrders(ctx context.Context, q *peerv1.AuditQuery) *peerv1.AuditQuery {
	if len(q.Incidents) == 0 {
		return q
	}
	all := proto.CloneOf(q)
	proposals := &peerv1.AuditQuery{
		Paths: []string{"sys/breakglass/proposed"}, Incidents: q.Incidents, Kind: kindEvent, Limit: maxLimit,
		Since: timestamppb.New(q.Since.AsTime().Add(-30 * usualSpan)), Until: q.Until,
	}
	for _, e := range s.Search(ctx, proposals).Entries {
		if order := e.Details["order"]; order != "" && !slices.Contains(all.Incidents, order) {
			all.Incidents = append(all.Incidents, order)
		}
	}
	return all
}

func check(in *conclavev1.AuditSearchRequest) error {
	switch {
	case in.Limit > maxLimit:
		return fault.New(fault.Invalid, "limit must be at most %d; to continue a search, pass next_until as until", maxLimit)
	case in.Follow != "" && (in.Since != nil || in.Until != nil):
		return fault.New(fault.Invalid, "follow cannot be combined with since or until")
	case in.Kind != "" && in.Kind != kindRequest && in.Kind != kindEvent:
		return fault.New(fault.Invalid, "kind must be request or event")
	case !slices.Contains([]string{"", "ok", audit.ResultFailed, fault.ParseKind(in.Result).String()}, in.Result):
		return fault.New(fault.Invalid, "result must be ok, failed, unknown, or an error reason such as denied, unauthenticated or not_found")
	}
	return cmp.Or(engine.CheckLine("by", in.By, 255), engine.CheckLine("request_id", in.RequestId, 255), engine.CheckLine("incident", in.Incident, 255))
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
	if err := check(in); err != nil {
		return nil, err
	}
	if !since.Before(until) {
		return nil, fault.New(fault.Invalid, "since must be in the past and before until")
	}
	tx := state.Whole(call.Tx)
	if since, err = Since(tx.View, since); err != nil {
		return nil, err
	}
	q = &peerv1.AuditQuery{
		By: in.By, RequestId: in.RequestId, Result: in.Result, Kind: in.Kind, Below: in.AllNamespaces, Limit: cmp.Or(in.Limit, usualLimit),
		Since: timestamppb.New(since), Until: timestamppb.New(until), NamespacePaths: map[string]string{},
	}
	if in.Incident != "" {
		q.Incidents = []string{in.Incident}
	}
	if q.Namespace, err = tx.View.Path(); err != nil {
		return nil, err
	}
	if err := s.addNamespace(q, tx.View, q.Namespace, call.Path); err != nil {
		return nil, err
	}
	slices.Sort(q.Paths)
	if q.Paths = slices.Compact(q.Paths); in.By != "" {
		err = s.addPeople(call, q)
	}
	return q, err
}

// addPeople makes a query cover everyone who has the name, including their IDs before a merge.
func (s *Store) addPeople(call *engine.Call, q *peerv1.AuditQuery) error {
	tx := state.Whole(call.Tx)
	all, err := s.people.Find(tx, call.Now, q.By)
	var ids []string
	for _, m := range all {
		if m.Entity != nil {
			ids = append(append(ids, m.ID), m.Entity.Merged...)
		}
	}
	if len(ids) == 0 {
		return err
	}
	if q.EntityId, q.OtherEntityIds = ids[0], ids[1:]; len(all) > 1 {
		call.Warn("The name is ambiguous. The search covers %s", s.people.List(tx, call.Now, all))
	}
	return nil
}

// addNamespace adds to a query a namespace and those in it that are open.
func (s *Store) addNamespace(q *peerv1.AuditQuery, v *state.View, namespace, searched string) error {
	if q.NamespacePaths[v.Namespace()] = namespace; q.Below || namespace == q.Namespace {
		q.Paths = append(q.Paths, s.spellings(v, searched)...)
	}
	for at := range v.Scan(state.NamespacesPrefix, "") {
		record, err := state.Read(v.Begin(false), at, new(peerv1.NamespaceRecord))
		if err != nil {
			return err
		}
		child := path.Join(namespace, strings.TrimPrefix(at, state.NamespacesPrefix))
		q.NamespacePaths[record.Id] = child
		if in, open := v.In(record.Id); open && record.Id != "" {
			if err := s.addNamespace(q, in, child, searched); err != nil {
				return err
			}
		}
	}
	return nil
}

// Since limits the start of a period to the creation of a namespace. Records name a namespace by
// its path, which another tenant may have had before.
func Since(v *state.View, since time.Time) (time.Time, error) {
	above, inside := v.Above()
	if !inside {
		return since, nil
	}
	own, err := v.Path()
	if err != nil {
		return since, err
	}
	record, err := state.Read(above.Begin(false), state.NamespacesPrefix+path.Base(own), new(peerv1.NamespaceRecord))
	if created := time.Unix(record.GetCreated(), 0); created.After(since) {
		since = created
	}
	return since, err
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
	return all
}
