package lifecycle_test

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (m *model) claimWith(kept string) *conclavev1.RotationStep {
	claim := &conclavev1.ClaimStepRequest{Secret: "secret/" + modelSecret, Host: "w1", Kept: kept}
	return m.worker.Must(engine.Write, workerSteps+"claim", claim).(*conclavev1.RotationStep)
}

func TestAWorkerSuppliesNoPasswordUnlessARotationWasLost(t *testing.T) {
	t.Parallel()
	withSchedule(t, "overlap", func(s *scheduled) {
		m := newModel(s, "database/overlap", "first-password")
		if step := m.claimWith(`{"id": "shop", "value": "chosen-by-the-worker"}`); step.Step != "" {
			s.Errorf("a kept value was offered the step %q", step.Step)
		}
		s.Write(modelSchedule+"/schedule", `{}`)
		report := &stepReport{CurrentRejected: true, Issued: &conclavev1.IssuedCredential{Id: "shop", Value: "chosen-by-the-worker"}}
		if err := m.report(m.claimWith(""), report); !fault.Is(err, fault.Invalid) {
			s.Errorf("a check returned a password: %v", err)
		}
	})
}

// The failure stayed until the next rotation, beside a check that said "ready".
func TestACheckEndsTheFailureThatItDisproves(t *testing.T) {
	t.Parallel()
	withSchedule(t, "overlap", func(s *scheduled) {
		m := newModel(s, "database/overlap", "first-password")
		m.happen("rotate")
		if err := m.report(m.claimWith(""), &stepReport{Failure: "connection refused"}); err != nil || m.check().State.Failure == "" {
			s.Fatalf("the rotation has not failed: %v", err)
		}
		s.Write(modelSchedule+"/schedule", `{}`)
		for m.work(true, true) {
		}
		if state := m.check().State; state.Failure != "" {
			s.Errorf("after a successful check: %v", state)
		}
	})
}
