package breakglass

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/order"
)

// A role with no_store leaves only an audit record of each certificate. An order revokes those that
// it finds in the logs of the nodes. If it may have missed some, it stays residual until they have
// expired.

// The search of the audit logs ends after searchTime or maxUnstored certificates of a mount, so
// that it does not delay the other revocations for long. It never precedes the cut-off.
const (
	searchTime  = 5 * time.Second
	maxUnstored = 50_000
	auditPage   = 1000
)

// logBreaks are the events before which the logs of the present nodes lack records.
var logBreaks = []string{"sys/snapshot/restored", "sys/dr/role", "sys/recovered"}

// unstored is what the audit logs have of a mount.
type unstored struct {
	certificates []*engine.Issued
	// gap says why there may be others.
	gap string
}

// searchUnstored returns the certificates by the prefixes of their mounts. It waits for other
// nodes, so the caller must not hold the keys.
func (s *Store) searchUnstored(ctx context.Context, stored *peerv1.Scope, actions []string) map[state.Key]*unstored {
	if !slices.Contains(actions, order.Revoke) || stored.GetNode() != "" || stored == nil {
		return nil
	}
	var queries map[state.Key]*peerv1.AuditQuery
	if err := domain.Read(s.Host, func(root *state.View) (err error) {
		queries, err = s.unstoredQueries(root, cutoff.NewScope(stored))
		return err
	}); err != nil {
		return nil // findUnstored reports each mount as not searched
	}
	ctx, cancel := context.WithTimeout(ctx, searchTime)
	defer cancel()
	all := map[state.Key]*unstored{}
	var reading sync.WaitGroup
	for at, q := range queries {
		found := new(unstored)
		all[at] = found
		reading.Go(func() {
			if found.certificates, found.gap = s.readUnstored(ctx, proto.CloneOf(q)); found.gap == "" {
				found.gap = s.logBreak(ctx, q)
			}
		})
	}
	reading.Wait()
	return all
}

func (s *Store) unstoredQueries(root *state.View, scope *cutoff.Scope) (map[state.Key]*peerv1.AuditQuery, error) {
	all, now := map[state.Key]*peerv1.AuditQuery{}, s.Host.Node().Now()
	for in := range root.Namespaces() {
		table, err := s.Mounts.Table(in)
		if err != nil {
			return nil, err
		}
		for at, m := range table.ByPath {
			if issuanceOf(m) == nil || !scope.MayHaveIssued(in, m) {
				continue
			}
			roles, ttl, err := issuanceOf(m).Unstored(m.Call(in.Begin(false), now))
			if err != nil || len(roles) == 0 {
				continue
			}
			// Records have the time of a node's own clock.
			q := &peerv1.AuditQuery{
				UnstoredCertificates: true, Result: "ok", Limit: auditPage,
				Since: timestamppb.New(now.Add(-ttl - time.Minute)), Until: timestamppb.New(now.Add(day)),
			}
			if q.Namespace, err = in.Path(); err != nil {
				return nil, err
			}
			for _, route := range m.Engine.Routes {
				if first, _, _ := strings.Cut(route.Pattern, "/"); route.Issues && !slices.Contains(q.Paths, at+"/"+first) {
					q.Paths = append(q.Paths, at+"/"+first)
				}
			}
			if home, open := root.In(scope.Namespace); open && scope.Entity != "" && len(scope.More) == 0 {
				if e, err := s.Identities.Find(home.Begin(false), scope.Entity); err == nil && e != nil && len(e.Access().Merged) == 0 {
					q.By = scope.Entity
				}
			}
			all[in.Key(m.Prefix)] = q
		}
	}
	return all, nil
}

func (s *Store) readUnstored(ctx context.Context, q *peerv1.AuditQuery) (all []*engine.Issued, gap string) {
	for {
		page := s.Searches.Search(ctx, q)
		for _, g := range page.Gaps {
			gap = "the audit log of " + g.Node + " is incomplete: " + g.Reason
		}
		for _, e := range page.Entries {
			if c, ok := engine.IssuedFrom(func(name string) string { return e.Details[name] }); ok {
				all = append(all, c)
			}
		}
		if page.NextUntil == nil {
			return all, gap
		}
		if q.Until = page.NextUntil; len(all) >= maxUnstored || ctx.Err() != nil {
			return all, "the search of the audit logs stopped at " + q.Until.AsTime().Format(time.RFC3339)
		}
	}
}

// logBreak says why complete logs of the present nodes may lack records that a query selects.
func (s *Store) logBreak(ctx context.Context, q *peerv1.AuditQuery) string {
	for why, other := range map[string]*peerv1.AuditQuery{
		"the cluster was restored, recovered or promoted, and lacks the audit logs of its former nodes": {Paths: logBreaks, Kind: "event"},
		"a mount was moved, and the audit logs have its former path":                                    {Namespace: q.Namespace, Paths: []string{"sys/remount"}, Result: "ok"},
	} {
		other.Since, other.Until, other.Limit = q.Since, q.Until, 1
		switch found := s.Searches.Search(ctx, other); {
		case len(found.Entries) > 0:
			return why
		case len(found.Gaps) > 0 || found.NextUntil != nil:
			return "the search of the audit logs did not finish"
		}
	}
	return ""
}

// findUnstored sorts the certificates of the audit logs, and adds one target for those that the
// logs may lack.
func (s *issuedSearch) findUnstored() error {
	if !s.revokesIssued() || !s.scope.MayHaveIssued(s.in.View, s.m) {
		return nil
	}
	call := s.m.Call(s.in.Begin(false), s.now)
	roles, ttl, err := issuanceOf(s.m).Unstored(call)
	if err != nil {
		return err
	}
	found := s.unstored[s.in.Key(s.m.Prefix)]
	if found == nil {
		found = &unstored{gap: "the audit logs were not searched"}
	}
	gap, seen := found.gap, map[string]bool{}
	for _, c := range found.certificates {
		if seen[c.Serial] || !c.Expires.After(s.now) {
			continue
		}
		seen[c.Serial] = true
		if s.scope.Name != "" && c.Truncated && !s.scope.HasIssued(s.m.Prefix, c) {
			gap = "the audit log has only some names of the certificate " + c.Serial
		}
		if revoked, err := issuanceOf(s.m).Revoked(call, c); err != nil && !isRejection(err) {
			return err
		} else if revoked {
			continue
		}
		if err := s.sort(c); err != nil {
			return err
		}
	}
	if roles = slices.DeleteFunc(slices.Clone(roles), func(role string) bool { return !s.mayHaveRole(role) }); len(roles) == 0 {
		return nil
	}
	if s.mayHitUnstored = append(s.mayHitUnstored, s.in.Key(s.m.Prefix+unstoredPrefix)); gap != "" {
		t := s.add(s.in, kindUnstored, s.m.Prefix+unstoredPrefix, s.at, "roles: "+shortList(roles))
		t.Ttl, t.Shown.Detail = int64(ttl/time.Second), "certificates that are not stored may stay valid, because "+gap
	}
	return nil
}

// mayHaveRole reports whether any certificate of a role could match the terms about secrets.
func (s *issuedSearch) mayHaveRole(role string) bool {
	if len(s.issuers) > 0 || !s.scope.NamesSecrets() {
		return true
	}
	reason, _ := s.mismatchLabels(s.in, s.m, rolesPrefix+role)
	return reason == "" && s.scope.HasKind(s.m.Authority().Kind) && s.scope.HasIssuingRole(s.m.Prefix, role) &&
		s.scope.HasPlace(s.in.View, s.m.Prefix, rolesPrefix+role)
}
