package server

import (
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cluster"
)

// A node of the first release, which does not know the question, was taken for lost. What it alone
// had would have been lost with it.
func TestHindrance(t *testing.T) {
	t.Parallel()
	own := cluster.Position{Term: 2, Index: 10}
	for name, c := range map[string]struct {
		other *conclavev1.RecoveryPlan_Member
		want  string
	}{
		"lost":                  {&conclavev1.RecoveryPlan_Member{}, ""},
		"newer":                 {&conclavev1.RecoveryPlan_Member{Answers: true, Term: 2, Index: 11}, "recover there"},
		"older":                 {&conclavev1.RecoveryPlan_Member{Answers: true, Term: 1, Index: 11}, "still responds"},
		"of an earlier version": {&conclavev1.RecoveryPlan_Member{Answers: true}, "does not report"},
	} {
		c.other.NodeId = "n2"
		n := &node{identity: &identity{ID: "n1"}, cluster: new(cluster.Node)}
		got := n.hindrance([]*conclavev1.RecoveryPlan_Member{{NodeId: "n1", Answers: true}, c.other}, own)
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
