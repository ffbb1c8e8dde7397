package core_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// The job handles 500 secrets at a time, and opened all that were still waiting each time.
func TestABacklogOfWarningsIsNotOpenedAgain(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := setUp(t).unseal()
		s.op(engine.Write, "sys/rotation/policies/all", `{"max_age": "1d"}`)
		for i := range 1000 {
			s.op(engine.Write, fmt.Sprint("secret/data/", i), `{"data": {"user": "app"}}`)
		}
		s.must(engine.Write, "secret/data/last", classed("first", conclavev1.Class_CLASS_PASSWORD))
		s.later(48 * time.Hour)
		defer s.RunJobs("rotation-policies")()
		<-time.After(10 * time.Second)
		opened := s.watchCanary()
		if <-time.After(20 * time.Second); opened.Load() {
			t.Error("the second look opens a secret that is still waiting")
		}
		<-time.After(time.Minute)
		if n := strings.Count(s.journal(), "sys/rotation/overdue"); n != 1001 || !opened.Load() {
			t.Errorf("%d warnings; the last secret was opened: %v", n, opened.Load())
		}
	})
}

// With many records, the search for orphans relies on the change feed.
func TestPurgingRemovesOneOfManyRotationRecords(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	for i := range 210 {
		s.op(engine.Write, fmt.Sprint("secret/data/", i), `{"data": {"user": "app"}}`)
		s.op(engine.Write, fmt.Sprint("sys/rotation/pause/secret/", i), `{"paused": true}`)
	}
	for i := range 3 {
		for range 3 {
			if err := s.core.Sweep(t.Context(), "tidy"); err != nil {
				t.Fatal(err)
			}
			if err := s.hasBelow(state.RotationsPrefix, 210-i); err != nil {
				t.Fatal(err)
			}
		}
		s.op(engine.Delete, fmt.Sprint("secret/metadata/", i), "")
	}
}
