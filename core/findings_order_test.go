package core_test

import (
	"slices"
	"testing"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

func TestOrderSelectsAFinding(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		r := setUpResponse(t)
		r.store("ci/a", "leaked")
		r.store("ci/b", "leaked")
		r.source("repo", "web")
		r.report("repo", files(found("live", "leaked"), found("other", "unknown")))
		r.settleFindings()
		if _, err := r.tryPropose(statement("finding="+r.findingAt("other").Id, order.Rotate)); !fault.Is(err, fault.Precondition) {
			t.Errorf("an order for an unmanaged finding: %v", err)
		}
		said := r.give(statement("finding="+r.findingAt("live").Id, order.Rotate))
		if !slices.Equal(said.Selector, []string{"path=secret/ci/a", "path=secret/ci/b"}) {
			t.Errorf("the approvers signed %v", said.Selector)
		}
		defer r.runJobs()()
		r.hasFindings("live:outdated other:unmanaged")
	})
}
