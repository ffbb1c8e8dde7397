package govern_test

import (
	"slices"
	"testing"

	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

func TestOrderSelectsAFinding(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		r := scenario.NewIncident(t)
		r.Store("ci/a", "leaked")
		r.Store("ci/b", "leaked")
		r.AddSource("repo", "web")
		r.Report("repo", scenario.FilesReport(scenario.Found("live", "leaked"), scenario.Found("other", "unknown")))
		r.SettleFindings()
		if _, err := r.TryPropose(scenario.Statement("finding="+findingAt(r.Stage, "other").Id, order.Rotate)); !fault.Is(err, fault.Precondition) {
			t.Errorf("an order for an unmanaged finding: %v", err)
		}
		said := r.Activate(scenario.Statement("finding="+findingAt(r.Stage, "live").Id, order.Rotate))
		if !slices.Equal(said.Selector, []string{"path=secret/ci/a", "path=secret/ci/b"}) {
			t.Errorf("the approvers signed %v", said.Selector)
		}
		defer r.RunJobs()()
		hasFindings(r.Stage, "live:outdated other:unmanaged")
	})
}
