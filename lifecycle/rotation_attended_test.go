package lifecycle_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/exposure"
)

// After a rotation in place, logins fail until the sync controller has replaced the pods.
func TestTheControllerRotatesInPlaceOnlyOnRequest(t *testing.T) {
	t.Parallel()
	isOffered := func(s *scheduled, rotator string) bool {
		offers := s.worker.Op(engine.Write, workerSteps+"wait", fmt.Sprintf(`{"rotators": [%q]}`, rotator))
		return strings.Contains(fmt.Sprint(offers["secrets"]), modelSecret)
	}
	withSchedule(t, "due", func(s *scheduled) {
		m := newModel(s, "database", "first-password")
		s.Write(modelSchedule+"/schedule", `{"every": "2d"}`)
		for m.work(true, true) {
		}
		s.pass(3 * 24 * time.Hour)
		if worker, controller := isOffered(s, "database"), isOffered(s, exposure.AttendedDatabase); !worker || controller {
			s.Errorf("the rotation is offered to a worker: %t, and to the controller: %t", worker, controller)
		}
	})
	withSchedule(t, "requested", func(s *scheduled) {
		newModel(s, "database", "first-password").happen("rotate")
		if !isOffered(s, exposure.AttendedDatabase) {
			s.Error("the rotation is not offered to the controller")
		}
	})
}
