package auditsearch

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/auditlog/checkpoint"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/operate/replication"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
)

// logsPrefix has a conclavev1.AuditGap for each audit log that has existed, at
// CLUSTER/NODE/INCARNATION. Before is unset while a member writes the log. The records are
// replicated and restored, so that a successor cluster knows which logs it lacks. See
// docs/internals/design/audit.md#the-register-of-logs.
const logsPrefix = journal.AuditLogsPrefix

// register is those records by their paths.
type register map[string]*conclavev1.AuditGap

func logPath(cluster, node string, incarnation uint64) string {
	return fmt.Sprintf("%s%s/%s/%d", logsPrefix, cluster, node, incarnation)
}

// end records a gap, unless it is known.
func (r register) end(path, node, reason string, at time.Time) {
	if r[path].GetBefore() == nil {
		r[path] = &conclavev1.AuditGap{Node: node, Reason: reason, Before: timestamppb.New(at)}
	}
}

const removedLog = "it was removed or replaced, and its former audit log was not searched"

func foreignLog(cluster string) string {
	return "it served in the cluster " + cluster + " before a restore or failover, and that audit log was not searched"
}

// loadRegister returns the stored records, and what they should be in a state. Only the job writes
// them, so they need no guards.
func loadRegister(v *state.View, now time.Time) (stored, current register, err error) {
	stored, s, tx := register{}, v.State(), v.Begin(false)
	for path := range tx.View.Scan(logsPrefix, "") {
		if stored[path], err = state.Read(tx, path, new(conclavev1.AuditGap)); err != nil {
			return nil, nil, err
		}
	}
	current, own := maps.Clone(stored), state.Cluster(s)
	removed := fsm.Open(state.OpenRemoved)
	for name, record := range s.Scan(removed) {
		r, node, at := new(peerv1.RemovedRecord), strings.TrimPrefix(string(name), string(removed)), now
		if err := proto.Unmarshal(record.Value, r); err != nil {
			return nil, nil, err
		}
		if r.Time != 0 {
			at = time.Unix(r.Time+1, 0)
		}
		current.end(logPath(own, node, r.Incarnation), node, removedLog, at)
	}
	for path, log := range stored {
		if cluster, _, _ := strings.Cut(path[len(logsPrefix):], "/"); cluster != own {
			current.end(path, log.Node, foreignLog(cluster), now)
		} else {
			current.end(path, log.Node, removedLog, now)
		}
	}
	for _, m := range member.All(s) {
		current[logPath(own, m.Id, m.Incarnation)] = &conclavev1.AuditGap{Node: m.Id}
	}
	for _, h := range checkpoint.Heads(s) {
		if h.Broken != 0 {
			current.end(fmt.Sprintf("%s/broken-%d", logPath(own, h.Node, h.Incarnation), h.Broken), h.Node, "records of its audit log were lost or rewritten", now)
		}
	}
	current.addLoss(tx.View, hold.LastLoss(s), now)
	return stored, current, nil
}

// addLoss adds the logs that were rolled back, and those of a cluster that kept no register.
func (r register) addLoss(v *state.View, l *conclavev1.LostWrites, now time.Time) {
	reason := "the cluster was rolled back, and its audit log can lack the requests "
	switch {
	case l.GetCause() == withdrawal.Rollback:
		reason += hold.Period(l)
	case l != nil && !withdrawal.InOwnCluster(l) && v.Count(logsPrefix+l.Cluster+"/") == 0:
		reason = foreignLog(l.Cluster)
	default:
		return
	}
	nodes, until := l.Nodes, l.Until.AsTime()
	if l.Cause == withdrawal.Promotion {
		until = now
	}
	if len(nodes) == 0 {
		nodes = []string{"unknown"}
	}
	for _, node := range nodes {
		r.end(fmt.Sprintf("%s%s/%s/%s-%d", logsPrefix, l.Cluster, node, l.Cause, l.Until.Seconds), node, reason, until)
	}
}

// Unreadable returns the audit logs that can have records after a time, and that no member can
// search. The caller holds the keys, and the view can be of any namespace.
func Unreadable(v *state.View, since time.Time) (gaps []*conclavev1.AuditGap, err error) {
	root, _ := v.In("")
	_, current, err := loadRegister(root, time.Now())
	for _, path := range slices.Sorted(maps.Keys(current)) {
		if log := current[path]; log.Before != nil && log.Before.AsTime().After(since) {
			gaps = append(gaps, log)
		}
	}
	return gaps, err
}

// keepRegister is the leader's job. Like audit records, it uses the time of the machine.
func (s *Store) keepRegister(ctx context.Context, _ uint64) error {
	for checked := uint64(0); sleep.For(ctx, time.Second); {
		index := s.host.State().Index()
		if index == checked {
			continue
		}
		_, err := domain.Try(ctx, s.host, func(tx *state.Tx) error {
			if tx.View.Passive() != nil {
				return nil
			}
			unfenced, err := replication.Unfenced(tx.View)
			if err != nil {
				return err
			}
			stored, current, err := loadRegister(tx.View, time.Now())
			for path, log := range current {
				// The logs of an unfenced primary have not ended, so each search ends them at its
				// own time.
				growing := unfenced && !strings.HasPrefix(path, logsPrefix+state.Cluster(tx.View.State())+"/")
				if !growing && !proto.Equal(log, stored[path]) && tx.Touched() < state.Piece {
					err = cmp.Or(err, state.Write(tx, path, log, 0))
				}
			}
			return err
		})
		if err == nil {
			checked = index
		} else if domain.IgnoreTransient(err) != nil && !fault.Is(err, fault.Unavailable) && !fault.Is(err, fault.Unknown) && ctx.Err() == nil {
			return err
		}
	}
	return nil
}
