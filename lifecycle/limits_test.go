package lifecycle_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// Only single variables were measured, so the check passed for a program that could not start.
func TestCheckMeasuresAllVariables(t *testing.T) {
	s := newOverlap(t, "PORT=1")
	for set := range 3 {
		s.expect(s.Write("sys/apps/web/orders/dev/check", `{}`), "the service can read all", "!in total")
		s.Write(fmt.Sprint("sys/services/web/set", set), `{"shared": true}`)
		for i := range 7 {
			s.Write(fmt.Sprintf("sys/variables/web/set%d/dev", set), `{"set": [{"name": "V%d_%d", "value": %q}]}`, set, i, strings.Repeat("x", 110<<10))
		}
		s.Write(dev, `{"include": "web/set%d", "grant": true}`, set)
	}
	s.expect(s.Write("sys/apps/web/orders/dev/check", `{}`), "KiB in total", "status:failed")
}

// The journal drops the oldest entries of a kind, and the activity did not say so.
func TestActivityNamesDroppedEntries(t *testing.T) {
	operator, _ := setUpTeams(t, nil)
	s := &scenario.Stage{Stage: *operator.Stage}
	isIncomplete := func() bool {
		return strings.Contains(fmt.Sprint(s.Op(engine.Read, "sys/teams/web/activity", "")["not_covered"]), "oldest changes of members")
	}
	if isIncomplete() {
		t.Error("a short activity is reported as incomplete")
	}
	for range 10 {
		s.CommitDirectly(func(tx *state.Tx) (err error) {
			for i := 0; i < 1000 && err == nil; i++ {
				err = journal.Add(tx, operator.Node.Now(), journal.Membership, &journal.Entry{Team: "other"})
			}
			return err
		})
	}
	operator.write("sys/teams/web/add", `{"member": "late", "role": "viewer", "environments": "dev,staging,prod"}`)
	if !isIncomplete() {
		t.Error("the activity does not say that entries were dropped")
	}
}
