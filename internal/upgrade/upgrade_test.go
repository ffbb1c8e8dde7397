package upgrade

import (
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/alarmid"
	"github.com/conclave-secrets/conclave/internal/version"
)

func TestEvaluate(t *testing.T) {
	t.Parallel()
	alarms := func(id, message string) []*conclavev1.Alarm { return []*conclavev1.Alarm{{Id: id, Message: message}} }
	for name, tt := range map[string]struct {
		node *conclavev1.NodeStatus
		want string
	}{
		"within the lag":    {&conclavev1.NodeStatus{State: "serving", Revision: 5000 - maxLag}, ""},
		"behind":            {&conclavev1.NodeStatus{State: "serving", Revision: 4999 - maxLag}, "n2 is 1025 changes behind; wait until it has caught up"},
		"sealed":            {&conclavev1.NodeStatus{State: "sealed"}, "n2 is sealed"},
		"alarm":             {&conclavev1.NodeStatus{State: "serving", Alarms: alarms("disk", "full")}, "full"},
		"pairing":           {&conclavev1.NodeStatus{State: "serving", Alarms: alarms(alarmid.Pairing, "any text")}, ""},
		"unverified shares": {&conclavev1.NodeStatus{State: "serving", Alarms: alarms(alarmid.SharesUnverified, "any text")}, ""},
		"slow disk":         {&conclavev1.NodeStatus{State: "serving", Alarms: alarms("fitness/n2.7", "slow")}, ""},
		"outdated":          {&conclavev1.NodeStatus{State: "sealed", Version: "0.6.0", Alarms: alarms("fitness/n2.7", "outdated")}, "outdated\nn2 is sealed"},
	} {
		tt.node.Id = "n2"
		check := &conclavev1.UpgradeCheck{Nodes: []*conclavev1.NodeStatus{{Id: "n1", State: "serving", Revision: 5000, Format: OldestFormat}, tt.node}}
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

func TestOnlyThePreviousReleaseUpgradesNodeByNode(t *testing.T) {
	t.Parallel()
	for _, x := range []struct {
		version string
		format  uint32
		want    string
	}{
		{"0.6.0", 6, "n1 runs a version before 0.7.0; install 0.7.0 on all nodes first, or stop all nodes and upgrade them together"},
		{"0.1.0-dev", 0, Unsupported("n1")},
		{"0.7.0", 6, UnsupportedFormat(6)},
		{"0.7.0-dev+b89d430", 7, ""},
		{version.Number, NewestFormat, ""},
	} {
		check := &conclavev1.UpgradeCheck{Nodes: []*conclavev1.NodeStatus{{Id: "n1", State: "serving", Version: x.version, Format: x.format}}}
		Evaluate(check)
		Evaluate(check) // as the CLI does after the server
		if got := strings.Join(check.Problems, "\n"); got != x.want || check.Ready != (x.want == "") {
			t.Errorf("%+v: ready is %v with the problems %q", x, check.Ready, got)
		}
	}
}

// The next release must move both constants, or nobody would be asked to accept its steps.
func TestThisVersionLeadsToTheRelease(t *testing.T) {
	t.Parallel()
	if !strings.HasPrefix(version.Number, Release) || !NeedsSteps(PreviousRelease) || NeedsSteps(version.Number) {
		t.Errorf("version %s does not lead from %s to %s", version.Number, PreviousRelease, Release)
	}
}
