package quota

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// reportPause is how often a node tells the leader what it has let pass.
	reportPause = 200 * time.Millisecond
	// idlePause is that after nothing has passed.
	idlePause = 250 * time.Millisecond
	// topListed are the callers that are shown, and topReported those that each node tells of.
	topListed   = 50
	topReported = 100
)

// Run keeps this node's budgets in step with those of the others, until ctx ends.
func (s *Store) Run(ctx context.Context) {
	for n, pause := 0, idlePause; sleep.About(ctx, pause); n++ {
		now := time.Now()
		report := &peerv1.QuotaReport{Node: s.node, Budgets: toBudgets(s.meter.Report(now))}
		if n%5 == 0 {
			for _, t := range s.talkers.Drain(topReported) {
				report.Talkers = append(report.Talkers, describeTalker(t))
			}
			s.pool.Tidy(now)
		}
		if pause = idlePause; len(report.Budgets)+len(report.Talkers) > 0 {
			pause = reportPause
			if answer := s.report(ctx, report); answer != nil {
				s.meter.Learn(toUses(answer.Budgets), time.Now())
			}
		}
	}
}

// report returns nil if the leader does not respond. The node then continues with its own budgets.
func (s *Store) report(ctx context.Context, report *peerv1.QuotaReport) *peerv1.QuotaReport {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	response, _ := s.host.Report(ctx, report).(*peerv1.QuotaReport)
	return response
}

// answer adds a member's report to the leader's budgets, and returns them.
func (s *Store) answer(_ context.Context, message proto.Message) proto.Message {
	report, ok := message.(*peerv1.QuotaReport)
	if !ok {
		return nil
	}
	done, err := s.host.Use()
	if err != nil { // a sealed node keeps no data about callers
		return new(conclavev1.Nothing)
	}
	defer done()
	return s.merge(report)
}

// merge adds a report to what the leader knows, and returns what is left for all nodes.
func (s *Store) merge(report *peerv1.QuotaReport) *peerv1.QuotaReport {
	now := time.Now()
	uses := toUses(report.Budgets)
	s.pool.Merge(report.Node, uses, now)
	counts := make([]Count, len(report.Talkers))
	for i, t := range report.Talkers {
		who := Talker{Namespace: t.Namespace, Kind: t.Kind, Name: t.Name, ID: t.Id}
		counts[i] = Count{Talker: who, Requests: t.Requests, Refused: t.Refused}
	}
	s.recent.Add(counts, now)
	return &peerv1.QuotaReport{Node: s.node, Budgets: toBudgets(uses)}
}

func toBudgets(uses []Use) []*peerv1.QuotaReport_Budget {
	out := make([]*peerv1.QuotaReport_Budget, len(uses))
	for i, u := range uses {
		out[i] = &peerv1.QuotaReport_Budget{
			Namespace: u.Key.Namespace, Quota: u.Key.Quota, Who: u.Key.Who, Rate: u.Limit.Rate, Burst: u.Limit.Burst, Block: int64(u.Limit.Block),
			Spent: u.Spent, Level: u.Level, Nodes: uint32(u.Nodes), Blocked: int64(u.Blocked),
		}
	}
	return out
}

func toUses(budgets []*peerv1.QuotaReport_Budget) []Use {
	out := make([]Use, len(budgets))
	for i, b := range budgets {
		out[i] = Use{
			Key:   Key{Namespace: b.Namespace, Quota: b.Quota, Who: b.Who},
			Limit: Limit{Rate: b.Rate, Burst: b.Burst, Block: time.Duration(b.Block)},
			Spent: b.Spent, Level: b.Level, Nodes: int(b.Nodes), Blocked: time.Duration(b.Blocked),
		}
	}
	return out
}

func describeTalker(c Count) *conclavev1.TopTalkers_Talker {
	t := c.Talker
	return &conclavev1.TopTalkers_Talker{Namespace: t.Namespace, Kind: t.Kind, Name: t.Name, Id: t.ID, Requests: c.Requests, Refused: c.Refused}
}

// readTop answers on the leader, whom all nodes tell of their callers.
func (s *Store) readTop(context.Context, *engine.Call, *conclavev1.QuotaRequest) (*conclavev1.TopTalkers, error) {
	top, since := s.recent.Top(topListed, time.Now())
	out := &conclavev1.TopTalkers{Since: timestamppb.New(since)}
	for _, t := range top {
		out.Talkers = append(out.Talkers, describeTalker(t))
	}
	return out, nil
}
