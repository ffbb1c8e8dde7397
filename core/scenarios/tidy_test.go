package scenarios_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestRecordsWithADeletionTimeAreDeleted(t *testing.T) {
	t.Parallel()
	type nothing = conclavev1.Nothing
	const batch = 1000
	batches, left := testsize.Rounds(100, 2), 0
	s := coretest.New(t, coretest.Options{Engines: []engine.Engine{{Type: "x", Routes: engine.Settings(impact.Neutral, []engine.Route{
		engine.Handle(engine.Write, "fill/{batch}", "x", func(_ context.Context, call *engine.Call, in *nothing) (*nothing, error) {
			for i := range batch {
				call.Tx.Put(fmt.Sprint(call.Path, "/", i), &engine.Record{Index: engine.Index{Gone: i%2 == 0}.DeletedAt(call.Now), Value: make([]byte, 700)})
			}
			call.Tx.Put("later", &engine.Record{Index: engine.Index{}.DeletedAt(call.Now.Add(time.Hour))})
			call.Tx.Put("version", &engine.Record{Index: engine.Index{GoneAt: 1}})
			return in, nil
		}),
		engine.Handle(engine.Read, "count", "x", func(_ context.Context, call *engine.Call, in *nothing) (*nothing, error) {
			left = 0
			for range call.Tx.Scan("", "") {
				left++
			}
			return in, nil
		}),
	})}}}).Unseal()
	s.JSON(engine.Write, "sys/mounts/x", `{"type":"x"}`)
	for i := range batches {
		s.Must(engine.Write, fmt.Sprint("x/fill/", i), new(nothing))
	}
	began := time.Now()
	defer s.RunJobs("tidy", "deletions")()
	testwait.Within(t, 2*time.Minute, func() error {
		if s.Must(engine.Read, "x/count", new(nothing)); left != 2 {
			return fmt.Errorf("%d records are left, want 2", left)
		}
		return nil
	})
	t.Logf("%d records were deleted in %v", batches*batch, time.Since(began))
}
