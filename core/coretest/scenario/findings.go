package scenario

import (
	"fmt"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fingerprint"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// AddSource registers a source of findings.
func (s *Stage) AddSource(name, owner string) {
	s.Helper()
	s.Must(engine.Write, "sys/findings/sources/"+name, &conclavev1.FindingSource{Owner: owner})
}

// Found returns a password that a scan has found in a file.
func Found(path, value string) *conclavev1.ReportedFinding {
	digest := fingerprint.Digest([]byte(value))
	return &conclavev1.ReportedFinding{
		Place: &conclavev1.FindingPlace{Path: path, Line: 1, Rule: "test"}, Class: "password",
		Digest: digest[:], PublicKeySha256: fingerprint.PublicKeyOf([]byte(value)),
	}
}

// FilesReport returns a complete report on a work tree.
func FilesReport(all ...*conclavev1.ReportedFinding) *conclavev1.FindingReport {
	return &conclavev1.FindingReport{Kind: "files", Paths: []string{"."}, Complete: true, Findings: all}
}

// Report submits a scan's report.
func (s *Stage) Report(source string, r *conclavev1.FindingReport) {
	s.Helper()
	s.Must(engine.Write, "sys/findings/report/"+source, r)
}

// Findings lists the findings in all states.
func (s *Stage) Findings() []*conclavev1.Finding {
	s.Helper()
	return s.Must(engine.Read, "sys/findings", &conclavev1.FindingsRequest{State: "all"}).(*conclavev1.Findings).Findings
}

// SettleFindings runs the job until every report is filed and compared.
func (s *Stage) SettleFindings() {
	s.Helper()
	defer s.RunJobs("findings")()
	testwait.Eventually(s, func() error {
		if err := s.HasBelow("core/findings/reports/", 0); err != nil {
			return err
		}
		if slices.ContainsFunc(s.Findings(), func(f *conclavev1.Finding) bool { return f.State == "open" }) {
			return fmt.Errorf("a finding is not compared")
		}
		return nil
	})
}
