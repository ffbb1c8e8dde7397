package core_test

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestFindingsStayInTheirNamespace(t *testing.T) {
	withFindings(t, func(_ *testing.T, s *stage) {
		team := s.tenant("team")
		team.source("repo", "web")
		s.store("a", "of the parent")
		team.store("a", "of the child")
		s.report("repo", files(found("a", "of the parent"), found("b", "of the child")))
		team.report("repo", files(found("c", "of the parent"), found("d", "of the child")))
		s.hasFindings("a:live b:unmanaged")
		team.hasFindings("c:unmanaged d:live")
		team.store("a", "next")
		team.hasFindings("c:unmanaged d:outdated")
	})
}

func TestFindingsSurviveARestore(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		old := setUpCluster(t, "oldcluster").unseal()
		old.source("repo", "web")
		old.store("a", "one")
		old.report("repo", files(found("a", "one"), found("b", "two")))
		old.settleFindings()
		id := old.findingAt("a").Id

		s := setUp(t).unseal()
		if _, err := s.restore(old.archive(), false, old.init.Shares[0], old.init.Shares[2]); err != nil {
			t.Fatal(fault.Detail(err))
		}
		s.op(engine.Write, "sys/hold/confirm", "")
		defer s.RunJobs("findings")()
		s.hasFindings("a:live b:unmanaged")
		s.store("a", "two")
		s.report("repo", files(found("a", "one"), found("b", "two")))
		s.hasFindings("a:outdated b:live")
		if s.findingAt("a").Id != id {
			t.Error("the finding has a new ID")
		}
	})
}

// Metrics and the status of a webhook show how many events there are.
func TestNumberOfEventsRevealsNoMatch(t *testing.T) {
	withFindings(t, func(t *testing.T, s *stage) {
		s.hook("security", "https://hooks.example/", "finding.*") // no job delivers
		s.store("db", "right")
		guesses := files(found("hit", "right"), found("miss", "wrong"))
		for i, want := range []string{"hit:live miss:unmanaged", "hit:live miss:gone", "hit:live miss:unmanaged"} {
			s.report("repo", []*conclavev1.FindingReport{guesses, files()}[i%2])
			s.hasFindings(want)
			if n := len(s.pendingEvents()); n != 2*(i+1) {
				t.Fatalf("there are %d events after %d reports of two findings", n, i+1)
			}
		}
	})
}

func TestLastPartOfAReportKeepsTheEarlierParts(t *testing.T) {
	withFindings(t, func(_ *testing.T, s *stage) {
		s.report("repo", files(found("a", "a"), found("b", "b"), found("c", "c")))
		first, last := files(found("a", "a")), files(found("b", "b"))
		first.ScanId, first.Complete, last.ScanId = "scan", false, "scan"
		s.report("repo", first)
		s.hasFindings("a:unmanaged b:unmanaged c:unmanaged")
		s.report("repo", last)
		s.hasFindings("a:unmanaged b:unmanaged c:gone")
	})
}
