package lifecycle_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// workerPositions bring a new rotation to a step. They return its claim, or nil if none is offered.
var workerPositions = map[string]func(*scheduled) *conclavev1.RotationStep{
	"create": func(s *scheduled) *conclavev1.RotationStep { return s.claim("create") },
	"unclaimed-set": func(s *scheduled) *conclavev1.RotationStep {
		s.take("create", &stepReport{})
		return nil
	},
	"set": func(s *scheduled) *conclavev1.RotationStep {
		s.take("create", &stepReport{})
		return s.claim("set")
	},
	"test": func(s *scheduled) *conclavev1.RotationStep {
		s.take("create set", &stepReport{})
		return s.claim("test")
	},
	"undo": func(s *scheduled) *conclavev1.RotationStep {
		s.take("create", &stepReport{})
		s.take("set", &stepReport{Failure: "not allowed", Permanent: true})
		s.pass(0)
		return s.claim("undo")
	},
	"grace": func(s *scheduled) *conclavev1.RotationStep {
		s.take("create set test", &stepReport{})
		return nil
	},
	"finish": func(s *scheduled) *conclavev1.RotationStep {
		s.take("create set test", &stepReport{})
		s.pass(25 * time.Hour)
		return s.claim("finish")
	},
}

// happen causes an event during a step, and returns the error of its request.
func (s *scheduled) happen(event string, step *conclavev1.RotationStep) (err error) {
	reports := map[string]*stepReport{
		"success": {}, "old-rejected": {OldRejected: true}, "failure": {Failure: "timeout"},
		"rejection": {Failure: "not allowed", Permanent: true}, "current-rejected": {Failure: "wrong", Permanent: true, CurrentRejected: true},
	}
	switch event {
	case "cancel":
		_, err = s.As("", engine.Write, keySchedule+"/control", `{"action": "cancel"}`)
	case "stop":
		_, err = s.As("", engine.Delete, keySchedule, "")
	case "leak":
		_, err = s.As("", engine.Write, keySchedule, `{"compromised": true}`)
	case "request":
		_, err = s.As("", engine.Write, keySchedule, `{}`)
	case "write":
		s.put()
	case "silence":
		s.pass(3 * time.Minute)
	default:
		return s.report(step, reports[event])
	}
	return err
}

// position describes what is stored, and what a worker gets next.
func (s *scheduled) position() string {
	s.pass(0)
	status := s.Must(engine.Read, keySchedule, new(conclavev1.Nothing)).(*conclavev1.ScheduleStatus)
	out, _ := s.worker.Do(s.worker.Request(engine.Write, workerSteps+"claim", &conclavev1.ClaimStepRequest{Secret: "secret/" + shopKey, Host: "w1"}))
	next, _ := out.(*conclavev1.RotationStep) // a stopped schedule has no worker
	text := fmt.Sprintf("step=%s offered=%s version=%d", cmp.Or(status.State.Step, "-"), cmp.Or(next.GetStep(), "-"), status.Version)
	if _, err := s.PasswordAt(shopKey, "pending"); err == nil {
		text += " pending"
	}
	if status.State.Proof != nil {
		text += " proof"
	}
	if status.State.Canceled != "" {
		text += " canceled"
	}
	return strings.TrimSpace(text + " " + strings.Join(slices.DeleteFunc(status.State.Notes, func(note string) bool { return note == "rotating" }), " "))
}

// The table has what each event does to a worker's rotation, as its clients see it. A line with
// several events has one after the other.
func TestTransitionsOfWorkers(t *testing.T) {
	t.Parallel()
	datadriven.RunTest(t, "testdata/worker-transitions", func(t *testing.T, d *datadriven.TestData) string {
		lines := strings.Fields(d.Input)
		t.Run(d.Cmd, func(t *testing.T) {
			for i, events := range lines {
				withSchedule(t, events, func(s *scheduled) {
					step, result := workerPositions[d.Cmd](s), ""
					for event := range strings.SplitSeq(events, ",") {
						if err := s.happen(event, step); err != nil {
							result += "(" + event + " is rejected) "
						}
					}
					lines[i] = fmt.Sprintf("%-26s %s%s", events, result, s.position())
				})
			}
		})
		return strings.Join(lines, "\n") + "\n"
	})
}
