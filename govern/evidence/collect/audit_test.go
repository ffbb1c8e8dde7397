package collect

import (
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
)

// The nodes of a test cluster share a clock and have no old files, so this member is simulated.
func TestLogOfAnotherNode(t *testing.T) {
	t.Parallel()
	const day = 24 * 60 * 60
	type report = peerv1.EvidenceLogReport
	for name, c := range map[string]struct {
		report *report
		ahead  time.Duration
		want   string
	}{
		"healthy":         {&report{MaxAgeSeconds: 400 * day, Truncated: true}, 0, evidencepack.Met},
		"clock ahead":     {new(report), time.Hour, evidencepack.NotMet},
		"clock behind":    {new(report), -time.Hour, evidencepack.NotMet},
		"short max_age":   {&report{MaxAgeSeconds: 30 * day}, 0, evidencepack.NotMet},
		"deleted by size": {&report{Truncated: true, Oldest: time.Now().Unix() - day}, 0, evidencepack.NotMet},
		"unreadable":      {&report{Failure: "it cannot read"}, 0, evidencepack.NoEvidence},
	} {
		now := time.Now()
		c.report.Received, c.report.Sent = now.Add(c.ahead).UnixNano(), now.Add(c.ahead).UnixNano()
		run := &Run{Now: now, Checkpoint: &audit.ClusterCheckpoint{Heads: []audit.Head{{Node: "n2", Size: 9}}}}
		it := run.newItem(t.Context(), auditItem)
		it.want = &conclavev1.EvidenceThresholds{MinAuditRetentionSeconds: 365 * day, MaxClockSkewSeconds: 2}
		it.checkLog(logOf(logReply{Node: "n2", Response: c.report, Received: now}, now), it.table("logs", "Logs"))
		if it.Conclude(); it.Result != c.want {
			t.Errorf("%s: %s, want %s; %v", name, it.Result, c.want, it.Violations)
		}
	}
}
