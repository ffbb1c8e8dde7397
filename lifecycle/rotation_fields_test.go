package lifecycle_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
)

// Rotating one field made the whole secret look new.
func TestOldFieldIsOverdueAndCausesNoRotation(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		s.Write("secret/metadata/db", `{"class": "password"}`)
		s.Write("secret/data/db", `{"data": {"password": "first", "pin": "1234"}}`)
		s.Write("sys/rotation/policies/db", `{"path": "secret/db", "max_age": "30d", "rotator": "generate"}`)
		written := s.RotationState("db").Text("rotated")
		for _, days := range []time.Duration{31, 10} {
			s.Advance(days * 24 * time.Hour)
			stop := s.RunJobs()
			<-time.After(time.Minute)
			stop()
		}
		state := s.RotationState("db")
		if fmt.Sprint(state["generation"]) != "2" || state.Text("oldest") != written || !strings.Contains(fmt.Sprint(state["notes"]), "overdue") {
			t.Errorf("after one rotation: %v", state)
		}
		if text := fmt.Sprint(s.Op(engine.Read, "sys/inventory", `{"path": "secret/db"}`)); !strings.Contains(text, "changed:"+written) {
			t.Errorf("the inventory is %s", text)
		}
		s.Write("secret/metadata/db", `{"custom_metadata": {"public_fields": "pin"}}`)
		if state = s.RotationState("db"); strings.Contains(fmt.Sprint(state["notes"]), "overdue") {
			t.Errorf("with a public field: %v", state)
		}
	})
}
