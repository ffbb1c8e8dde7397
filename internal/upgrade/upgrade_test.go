package upgrade

import (
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/alarmid"
)

func TestEvaluate(t *testing.T) {
	t.Parallel()
	alarms := func(id, message string) []*conclavev1.Alarm { return []*conclavev1.Alarm{{Id: id, Message: message}} }
	released := func(message string) []*conclavev1.Alarm {
		return alarmid.InStatus(&conclavev1.StatusResponse{Alarms: []string{message}})
	}
	for name, tt := range map[string]struct {
		node *conclavev1.NodeStatus
		want string
	}{
		"within the lag":         {&conclavev1.NodeStatus{State: "serving", Revision: 5000 - maxLag}, ""},
		"behind":                 {&conclavev1.NodeStatus{State: "serving", Revision: 4999 - maxLag}, "n2 is 1025 changes behind; wait until it has caught up"},
		"sealed":                 {&conclavev1.NodeStatus{State: "sealed"}, "n2 is sealed"},
		"alarm":                  {&conclavev1.NodeStatus{State: "serving", Alarms: alarms("disk", "full")}, "full"},
		"pairing":                {&conclavev1.NodeStatus{State: "serving", Alarms: alarms(alarmid.Pairing, "any text")}, ""},
		"unverified shares":      {&conclavev1.NodeStatus{State: "serving", Alarms: alarms(alarmid.SharesUnverified, "any text")}, ""},
		"alarm without an ID":    {&conclavev1.NodeStatus{State: "serving", Alarms: released("full")}, "full"},
		"pairing without its ID": {&conclavev1.NodeStatus{State: "serving", Alarms: released("cluster x was paired as a follower at noon")}, ""},
	} {
		tt.node.Id = "n2"
		check := &conclavev1.UpgradeCheck{Nodes: []*conclavev1.NodeStatus{{Id: "n1", State: "serving", Revision: 5000}, tt.node}}
		Evaluate(check)
		if got := strings.Join(check.Problems, "\n"); got != tt.want || check.Ready != (tt.want == "") {
			t.Errorf("%s: ready is %v with the problems %q, want %q", name, check.Ready, got, tt.want)
		}
	}
}

// Every node raises the alarms of a sink, so the leader also reports that the others have alarms.
func TestAlarmsOfSinksBlockNoUpgrade(t *testing.T) {
	t.Parallel()
	for own, want := range map[string]string{
		"audit-sink-changed/a":          "",
		"audit-sink/a audit-sink-gap/a": "",
		"audit-sink/a disk":             "disk",
		"audit-log":                     "audit-log",
		"":                              "n2 has alarms",
	} {
		leader := &conclavev1.NodeStatus{Id: "n1", State: "serving", Alarms: []*conclavev1.Alarm{
			{Id: "audit-sink-changed/a", Message: "removed"}, {Id: "alarms/n2.7f3a", Message: "n2 has alarms"},
		}}
		other := &conclavev1.NodeStatus{Id: "n2", State: "serving"}
		for id := range strings.FieldsSeq(own) {
			other.Alarms = append(other.Alarms, &conclavev1.Alarm{Id: id, Message: id})
		}
		check := &conclavev1.UpgradeCheck{Nodes: []*conclavev1.NodeStatus{leader, other}}
		Evaluate(check)
		if got := strings.Join(check.Problems, "\n"); got != want || check.Ready != (want == "") {
			t.Errorf("%q: ready is %v with the problems %q, want %q", own, check.Ready, got, want)
		}
	}
}
