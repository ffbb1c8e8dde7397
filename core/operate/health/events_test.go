package health

import (
	"context"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestAlarmsOfOtherNodesAreObserved(t *testing.T) {
	t.Parallel()
	members := []*conclavev1.Member{{Id: "n2"}, {Id: "n3"}, {Id: "n4"}}
	r := &Reporter{Ask: func(_ context.Context, server string, _ proto.Message) (proto.Message, error) {
		switch server {
		case member.ServerID("n2", members[0].Incarnation):
			return &conclavev1.NodeStatus{Format: 3}, nil
		case member.ServerID("n3", members[1].Incarnation):
			return &conclavev1.NodeStatus{Format: 3, Alarms: []*conclavev1.Alarm{{Id: "disk", Message: "90% full"}}}, nil
		}
		return nil, fault.New(fault.Unavailable, "unreachable")
	}}
	seen := r.observe(t.Context(), members)
	if disk := seen.active["disk"]; len(seen.active) != 1 || disk.GetNode() != "n3" || disk.GetMessage() != "90% full" {
		t.Errorf("the active alarms are %v", seen.active)
	}
	if seen.silent["n2"] || seen.silent["n3"] || !seen.silent["n4"] {
		t.Errorf("the silent nodes are %v", seen.silent)
	}
}
