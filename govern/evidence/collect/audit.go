package collect

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/core/auditlog/auditsink"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

var auditItem = definition{"audit", "Audit log", (*item).audit, []criterion{
	{
		text:  "The log of every node matches a signed checkpoint, is kept long enough, and uses a clock that agrees with the leader's.",
		check: (*item).checkLogs,
	},
	{
		text:  "Every node delivers its whole log to a network sink, and no sink fails or lags.",
		check: (*item).checkSinks,
	},
}}

const (
	// verifiedRecords is about how many records a node verifies, and verifyTime how long it may
	// take.
	verifiedRecords = 1_000_000
	verifyTime      = 30 * time.Second
)

// Answer verifies this node's audit log for the leader.
func (s *Sources) Answer(ctx context.Context, message proto.Message) proto.Message {
	q, ok := message.(*peerv1.EvidenceQuery)
	if !ok {
		return nil
	}
	out := &peerv1.EvidenceLogReport{Received: time.Now().UnixNano(), MaxAgeSeconds: uint64(s.Retention.MaxAge / time.Second)}
	c, err := audit.ParseClusterCheckpoint([]byte(q.Checkpoint))
	if err != nil || c.Head(member.NodeID(s.Host.Self())) == nil {
		return &peerv1.EvidenceLogReport{Failure: "the checkpoint does not include its log"}
	}
	v, err := s.Log.VerifyTo(ctx, c.Head(member.NodeID(s.Host.Self())), verifiedRecords)
	if err != nil {
		s.Host.Logger().Warn("cannot verify the audit log for evidence", "cause", fault.Detail(err))
		return &peerv1.EvidenceLogReport{Failure: "it could not verify its audit log; see its server log"}
	}
	if v.Bad != nil {
		out.Damage = strings.ToValidUTF8(v.Bad.Error(), "?")
	}
	out.Oldest, out.Truncated, out.First, out.Since, out.Sent = v.Oldest.Unix(), v.Truncated, v.First, v.Since.Unix(), time.Now().UnixNano()
	return out
}

// isCurrent reports whether a node has responded for the checkpoint of the run.
func (r *Run) isCurrent(node string) bool {
	h := r.Checkpoint.Head(node)
	return h != nil && h.Sequence == r.Checkpoint.Sequence
}

func (r *Run) servers() []string { return slices.Sorted(maps.Keys(member.All(r.Host.State()))) }

func (r *Run) missesNodes() bool {
	return slices.ContainsFunc(r.servers(), func(server string) bool { return !r.isCurrent(member.NodeID(server)) })
}

// nodeLog is what one node has reported.
type nodeLog struct {
	*peerv1.EvidenceLogReport
	node string
	// skew is the least difference from this node's clock that explains the times of the report.
	skew time.Duration
}

// askLogs has each node that is in the checkpoint verify its log.
func (r *Run) askLogs(ctx context.Context) (logs []nodeLog) {
	query, asked := &peerv1.EvidenceQuery{Checkpoint: r.Checkpoint.Text()}, time.Now()
	replies := member.AskEach[*peerv1.EvidenceLogReport](ctx, r.Host, verifyTime, func(server string) proto.Message {
		if node := member.NodeID(server); !r.isCurrent(node) {
			logs = append(logs, logOf(logReply{Node: node, Failure: member.Unreachable}, asked))
			return nil
		}
		return query
	})
	for _, reply := range replies {
		logs = append(logs, logOf(reply, asked))
	}
	slices.SortFunc(logs, func(a, b nodeLog) int { return strings.Compare(a.node, b.node) })
	return logs
}

type logReply = member.Reply[*peerv1.EvidenceLogReport]

func logOf(reply logReply, asked time.Time) nodeLog {
	if reply.Failure != "" {
		return nodeLog{EvidenceLogReport: &peerv1.EvidenceLogReport{Failure: string(reply.Failure)}, node: reply.Node}
	}
	report := reply.Response
	return nodeLog{report, reply.Node, max(asked.Sub(time.Unix(0, report.Received)), time.Unix(0, report.Sent).Sub(reply.Received), 0)}
}

func (it *item) checkLogs() int {
	t := it.table("logs", "Logs of the nodes", "node", "verified_records", "verified_since", "checkpoint", "kept_since", "retention", "clock_skew")
	if it.permitted("", policy.Read, "sys/audit-checkpoint") {
		logs, _ := once(it, "logs", func() ([]nodeLog, error) { return it.askLogs(it.ctx), nil })
		for _, l := range logs {
			it.checkLog(l, t)
		}
	}
	return t.Len()
}

func (it *item) audit() {
	it.notCovered("Records before the verified range, and the logs of removed nodes. Verify them with 'conclave audit verify' and the checkpoints in this pack.",
		"Retention and review in the SIEM, and whether the leader's clock is correct.",
		"Whether a sink's receiver is on another machine, and whether lost records were sent again before their alarm was acknowledged.")
}

func (it *item) checkLog(l nodeLog, t *evidencepack.Table) {
	if l.Failure != "" {
		it.unreachable(l.node, l.Failure)
		return
	}
	head, skew := it.Checkpoint.Head(l.node), l.skew.Round(time.Millisecond)
	verified, since := fmt.Sprintf("%d to %d", l.First, head.Size-1), unixStamp(l.Since)
	const verify = "conclave audit verify DATA_DIR/audit --key KEYS"
	switch {
	case l.Damage != "":
		verified, since = "none", ""
		it.nodeViolation(l.node, "Its audit log fails verification at "+l.Damage+".", verify)
	case head.Broken > l.First:
		it.nodeViolation(l.node, fmt.Sprintf("Audit records before number %d were lost or rewritten.", head.Broken), verify)
	}
	t.Add(l.node, verified, since, fmt.Sprint(head.Sequence), unixStamp(l.Oldest), cmp.Or(duration(l.MaxAgeSeconds), "no age limit"), skew.String())
	least, oldest := it.want.MinAuditRetentionSeconds, time.Unix(l.Oldest, 0)
	switch {
	case l.MaxAgeSeconds != 0 && l.MaxAgeSeconds < least:
		it.nodeViolation(l.node, fmt.Sprintf("It deletes audit records after %s, and %s is required.", duration(l.MaxAgeSeconds), duration(least)),
			"Raise audit.max_age in the node's configuration.")
	case l.Truncated && !it.olderThan(oldest, least):
		it.nodeViolation(l.node, fmt.Sprintf("Its audit records before %s were deleted or moved, and %s is required.", date(oldest), duration(least)),
			"Raise audit.max_size in the node's configuration.")
	}
	if skew > seconds(it.want.MaxClockSkewSeconds) {
		it.nodeViolation(l.node, "Its clock differs from the leader's by at least "+skew.String()+".", "Synchronize the node's clock with NTP.")
	}
}

func (it *item) checkSinks() int {
	const at = "sys/audit-sinks"
	t := it.table("sinks", "Delivery", "sink", "type", "address", "filtered", "node", "records_behind", "last_delivery")
	all := read[*conclavev1.AuditSinkList](it, "", at, nil)
	if all == nil {
		return 0
	}
	covered := map[string]bool{}
	for _, node := range all.UnreachableNodes {
		covered[node] = true // unknown
		it.unreachable(node, string(member.Unreachable))
	}
	for _, s := range all.Sinks {
		filtered := len(s.Settings.Include)+len(s.Settings.Exclude) > 0
		var problems []string
		for _, n := range s.Nodes {
			t.Add(s.Name, s.Settings.Type, s.Settings.Address, yesNo(filtered), n.Node, fmt.Sprint(n.LagRecords), stamp(n.LastDelivery))
			covered[n.Node] = covered[n.Node] || !filtered && leavesMachine(s.Settings)
			if problem := it.deliveryProblem(n); problem != "" {
				problems = append(problems, problem)
			} else if n.LastDelivery == nil && !filtered {
				it.gap("", "The sink %s has not accepted a record from %s yet.", s.Name, n.Node)
			}
		}
		if len(problems) > 0 {
			it.violation("", at+"/"+s.Name, strings.Join(problems, " "), "audit sink test "+advice.Quote(s.Name))
		}
	}
	var without []string
	for _, server := range it.servers() {
		if node := member.NodeID(server); !covered[node] {
			without = append(without, node)
		}
	}
	if len(without) > 0 {
		it.violation("", at, "No unfiltered network sink receives the log of "+list(without)+".", "audit sink add NAME TYPE ADDRESS")
	}
	return len(all.Sinks)
}

func leavesMachine(s *conclavev1.AuditSink) bool {
	scheme, _, _ := strings.Cut(strings.ToLower(s.Address), "://")
	return s.Type != "file" && slices.Contains([]string{"https", "http", "tls", "tcp"}, scheme)
}

func (it *item) deliveryProblem(n *conclavev1.AuditSinkProgress) string {
	switch {
	case n.Failure == auditsink.Incomplete:
		return "It lacks records of " + n.Node + ". Send them again, then acknowledge the alarm."
	case n.Failure != "":
		return "Delivery from " + n.Node + " fails."
	case n.LagSeconds > it.want.MaxDeliveryLagSeconds:
		return "Delivery from " + n.Node + " is " + duration(n.LagSeconds) + " behind."
	}
	return ""
}
