package lifecycle_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/operate/tidy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// The job handles 500 secrets at a time, and opened all that were still waiting each time.
func TestABacklogOfWarningsIsNotOpenedAgain(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		s.Op(engine.Write, "sys/rotation/policies/all", `{"max_age": "1d"}`)
		for i := range 1000 {
			s.Op(engine.Write, fmt.Sprint("secret/data/", i), `{"data": {"user": "app"}}`)
		}
		s.Must(engine.Write, "secret/data/last", scenario.Classed("first", conclavev1.Class_CLASS_PASSWORD))
		s.Advance(48 * time.Hour)
		defer s.RunJobs("rotation-policies")()
		<-time.After(10 * time.Second)
		opened := s.WatchCanary()
		if <-time.After(20 * time.Second); opened.Load() {
			t.Error("the second look opens a secret that is still waiting")
		}
		<-time.After(time.Minute)
		if n := strings.Count(s.AuditText(), "sys/rotation/overdue"); n != 1001 || !opened.Load() {
			t.Errorf("%d warnings; the last secret was opened: %v", n, opened.Load())
		}
	})
}

// With many records, the search for orphans relies on the change feed.
func TestPurgingRemovesOneOfManyRotationRecords(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for i := range 210 {
		s.Op(engine.Write, fmt.Sprint("secret/data/", i), `{"data": {"user": "app"}}`)
		s.Op(engine.Write, fmt.Sprint("sys/rotation/pause/secret/", i), `{"paused": true}`)
	}
	searches := tidy.Searches(s.Features.Domains)
	search := searches[slices.IndexFunc(searches, func(s domain.Search) bool { return s.Job == "tidy" })]
	for i := range 3 {
		for range 3 {
			if _, err := tidy.Once(t.Context(), s.Services.Host, search); err != nil {
				t.Fatal(err)
			}
			if err := s.HasBelow(state.RotationsPrefix, 210-i); err != nil {
				t.Fatal(err)
			}
		}
		s.Op(engine.Delete, fmt.Sprint("secret/metadata/", i), "")
	}
}
