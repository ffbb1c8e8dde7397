package scenarios_test

import (
	"slices"
	"testing"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
)

func TestSealedNodeShowsFitnessOnlyToOperators(t *testing.T) {
	t.Parallel()
	s := scenario.New(t)
	n := &withAlarms{Node: s.Node}
	n.active.Store(&[]cluster.Alarm{{ID: "fitness/n3.1", Message: "n3 is outdated"}, {ID: "sync", Message: "a sync fails"}})
	s.Core.Join(n)
	local, err := s.Core.LocalStatus(t.Context())
	if !local.GetSealed() || !slices.Equal(local.GetAlarms(), []string{"n3 is outdated"}) {
		t.Errorf("the local status is %v: %v", local, err)
	}
	anonymous, err := s.Core.Status(t.Context(), new(core.Request))
	if err != nil || len(anonymous.GetAlarms()) > 0 {
		t.Errorf("the anonymous status is %v: %v", anonymous, err)
	}
}
