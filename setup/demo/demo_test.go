//go:build linux

package demo_test

import (
	"slices"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/setup/demo"
)

func TestFill(t *testing.T) {
	t.Parallel()
	ctx, config := t.Context(), clienttest.Start(t, 1).Config
	if err := demo.Fill(ctx, config); err != nil {
		t.Fatal(err)
	}
	operator := clienttest.Connect(t, config)
	report, err := operator.Rotation().Report(ctx)
	if err != nil {
		t.Fatal(err)
	}
	var seen []string
	for _, s := range report.Secrets {
		seen = append(append(seen, s.Notes...), s.Environment, s.Owner)
	}
	for _, want := range []string{"overdue", "expiring", "dev", "staging", "prod", "payments", "shop", "platform"} {
		if !slices.Contains(seen, want) {
			t.Errorf("no secret has the note or label %q", want)
		}
	}
	if found, err := operator.Findings().List(ctx, new(conclavev1.FindingsRequest)); len(found.GetFindings()) != 4 {
		t.Errorf("findings: %v, %v", found, err)
	}
	if orders, err := operator.BreakGlass().Orders(ctx); len(orders.GetOrders()) == 0 {
		t.Errorf("the drill left no order: %v", err)
	}
}
