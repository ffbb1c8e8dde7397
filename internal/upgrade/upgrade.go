// Package upgrade evaluates whether a cluster is ready for an upgrade. The server uses it for
// sys/upgrade-check, and the CLI uses it for clusters with nodes that predate that route.
package upgrade

import (
	"fmt"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/alarmid"
)

// maxLag is how many changes a node may lack and still be caught up. Under load, some changes are
// always in flight, and the nodes do not respond at the same instant.
const maxLag = 1024

// Node returns the ID, state and role of a member.
func Node(m *conclavev1.Member) *conclavev1.NodeStatus {
	n := &conclavev1.NodeStatus{Id: m.GetId(), State: "serving", Role: "standby"}
	switch {
	case !m.GetReachable():
		n.State = "unreachable"
	case m.GetSealed():
		n.State = "sealed"
	case m.GetNotReady():
		n.State = "not ready"
	}
	switch {
	case m.GetLeader():
		n.Role = "leader"
	case m.GetVoter():
		n.Role = "voter"
	case m.GetReplica():
		n.Role = "replica"
	}
	return n
}

// blocks reports whether an alarm blocks an upgrade. A pairing or an expiration is only announced,
// the records of a sink wait in the log across a restart, and peers or seals unseal a node without
// key shares.
func blocks(alarm *conclavev1.Alarm, nodes []*conclavev1.NodeStatus) bool {
	if server, ok := strings.CutPrefix(alarm.Id, alarmid.OfMember); ok { // The member's own alarms decide, if they are known.
		id, _, _ := strings.Cut(server, ".")
		return !slices.ContainsFunc(nodes, func(n *conclavev1.NodeStatus) bool { return n.Id == id && len(n.Alarms) > 0 })
	}
	if alarmid.Kind(alarm.Id) == "fitness" { // an upgrade is the fix for an outdated member
		return false
	}
	return alarm.Id != alarmid.Pairing && alarm.Id != alarmid.SharesUnverified && !strings.HasPrefix(alarm.Id, alarmid.AuditSink) &&
		!strings.HasSuffix(alarm.Id, alarmid.Expiration)
}

// Evaluate adds the problems of the nodes to those that the check already has, and sets Ready.
func Evaluate(check *conclavev1.UpgradeCheck) {
	var newest uint64
	for _, n := range check.Nodes {
		newest = max(newest, n.Revision)
		for _, alarm := range n.Alarms {
			if blocks(alarm, check.Nodes) && !slices.Contains(check.Problems, alarm.Message) {
				check.Problems = append(check.Problems, alarm.Message)
			}
		}
	}
	for _, n := range check.Nodes {
		switch {
		case n.State != "serving":
			check.Problems = append(check.Problems, fmt.Sprintf("%s is %s", n.Id, n.State))
		case n.Revision > 0 && n.Revision+maxLag < newest:
			check.Problems = append(check.Problems, fmt.Sprintf("%s is %d changes behind; wait until it has caught up", n.Id, newest-n.Revision))
		}
	}
	check.Ready = len(check.Problems) == 0
}
