package scenarios_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
)

// The only operator certificate, and the cluster CA, expired without an alarm.
func TestExpirationsRaiseAlarms(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		defer s.RunJobs("expirations")()
		var operator, ca int
		for range 11 * 53 {
			<-time.After(20 * time.Second)
			synctest.Wait()
			alarms := s.Node.AlarmText("operator-expiration") + s.Node.AlarmText("ca-expiration")
			operator += strings.Count(alarms, "the last operator certificate")
			ca += strings.Count(alarms, "the cluster CA expires")
			s.Advance(7 * 24 * time.Hour)
		}
		if operator != 2 || ca == 0 || ca > 2*53 {
			t.Errorf("weeks with an alarm: %d for the operator, %d for the CA", operator, ca)
		}
	})
}

func TestListIsSortedAndComplete(t *testing.T) {
	t.Parallel()
	s := scenario.NewIncidentWithPKI(t)
	var kinds []string
	last := ""
	for _, item := range s.Op(engine.Read, "sys/expirations", "")["expirations"].([]any) {
		e := scenario.Output(item.(map[string]any))
		if e.Text("expires") < last {
			t.Errorf("%v follows %s", e, last)
		}
		last, kinds = e.Text("expires"), append(kinds, e.Text("kind"))
	}
	if slices.Sort(kinds); !slices.Equal(slices.Compact(kinds), []string{"ca", "issuer", "operator"}) {
		t.Errorf("the kinds are %v", kinds)
	}
}
