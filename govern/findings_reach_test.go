package govern_test

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestFindingsStayInTheirNamespace(t *testing.T) {
	withFindings(t, func(_ *testing.T, s *scenario.Stage) {
		team := s.NewNamespace("team")
		team.AddSource("repo", "web")
		s.Store("a", "of the parent")
		team.Store("a", "of the child")
		s.Report("repo", scenario.FilesReport(scenario.Found("a", "of the parent"), scenario.Found("b", "of the child")))
		team.Report("repo", scenario.FilesReport(scenario.Found("c", "of the parent"), scenario.Found("d", "of the child")))
		hasFindings(s, "a:live b:unmanaged")
		hasFindings(team, "c:unmanaged d:live")
		team.Store("a", "next")
		hasFindings(team, "c:unmanaged d:outdated")
	})
}

func TestFindingsSurviveARestore(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		old := scenario.NewWithID(t, "oldcluster").Unseal()
		old.AddSource("repo", "web")
		old.Store("a", "one")
		old.Report("repo", scenario.FilesReport(scenario.Found("a", "one"), scenario.Found("b", "two")))
		old.SettleFindings()
		id := findingAt(old, "a").Id

		s := scenario.New(t).Unseal()
		if _, err := s.Restore(old.Snapshot(), false, old.Init.Shares[0], old.Init.Shares[2]); err != nil {
			t.Fatal(fault.Detail(err))
		}
		s.Op(engine.Write, "sys/hold/confirm", "")
		defer s.RunJobs("findings")()
		hasFindings(s, "a:live b:unmanaged")
		s.Store("a", "two")
		s.Report("repo", scenario.FilesReport(scenario.Found("a", "one"), scenario.Found("b", "two")))
		hasFindings(s, "a:outdated b:live")
		if findingAt(s, "a").Id != id {
			t.Error("the finding has a new ID")
		}
	})
}

// Metrics and the status of a webhook show how many events there are.
func TestNumberOfEventsRevealsNoMatch(t *testing.T) {
	withFindings(t, func(t *testing.T, s *scenario.Stage) {
		s.AddWebhook("security", "https://hooks.example/", "finding.*") // no job delivers
		s.Store("db", "right")
		guesses := scenario.FilesReport(scenario.Found("hit", "right"), scenario.Found("miss", "wrong"))
		for i, want := range []string{"hit:live miss:unmanaged", "hit:live miss:gone", "hit:live miss:unmanaged"} {
			s.Report("repo", []*conclavev1.FindingReport{guesses, scenario.FilesReport()}[i%2])
			hasFindings(s, want)
			if n := len(s.PendingEvents()); n != 2*(i+1) {
				t.Fatalf("there are %d events after %d reports of two findings", n, i+1)
			}
		}
	})
}

func TestLastPartOfAReportKeepsTheEarlierParts(t *testing.T) {
	withFindings(t, func(_ *testing.T, s *scenario.Stage) {
		s.Report("repo", scenario.FilesReport(scenario.Found("a", "a"), scenario.Found("b", "b"), scenario.Found("c", "c")))
		first, last := scenario.FilesReport(scenario.Found("a", "a")), scenario.FilesReport(scenario.Found("b", "b"))
		first.ScanId, first.Complete, last.ScanId = "scan", false, "scan"
		s.Report("repo", first)
		hasFindings(s, "a:unmanaged b:unmanaged c:unmanaged")
		s.Report("repo", last)
		hasFindings(s, "a:unmanaged b:unmanaged c:gone")
	})
}
