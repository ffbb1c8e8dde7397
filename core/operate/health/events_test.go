package health

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/operate/member"
)

func TestAlarmsOfOtherNodesAreObserved(t *testing.T) {
	t.Parallel()
	seen := observe([]statusReply{
		{Node: "n2", Response: &conclavev1.NodeStatus{Format: 3}},
		{Node: "n3", Response: &conclavev1.NodeStatus{Format: 3, Alarms: []*conclavev1.Alarm{{Id: "disk", Message: "90% full"}}}},
		{Node: "n4", Failure: member.Unreachable},
	})
	if disk := seen.active["disk"]; len(seen.active) != 1 || disk.GetNode() != "n3" || disk.GetMessage() != "90% full" {
		t.Errorf("the active alarms are %v", seen.active)
	}
	if seen.silent["n2"] || seen.silent["n3"] || !seen.silent["n4"] {
		t.Errorf("the silent nodes are %v", seen.silent)
	}
}
