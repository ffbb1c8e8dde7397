package engine

import (
	"context"
	"testing"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// The test is not parallel, because it takes the slots of the whole process.
func TestComputeWaitsForASlot(t *testing.T) {
	for range cap(computing) {
		computing <- struct{}{}
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	answer := func() (int, error) { return 42, nil }
	if _, err := Compute(canceled, new(Call), "q", answer); !fault.Is(err, fault.Canceled) {
		t.Errorf("without a free slot: %v", err)
	}
	for range cap(computing) {
		<-computing
	}
	if n, err := Compute(t.Context(), new(Call), "q", answer); n != 42 || err != nil || len(computing) != 0 {
		t.Errorf("got %d, %v, and %d slots are still taken", n, err, len(computing))
	}
}
