package collect

import (
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	reportPath = "sys/rotation/report"
	reportPage = 2000
)

// rotationReport is the rotation report of a namespace.
type rotationReport struct {
	// pages stay encoded, which takes a fraction of the memory.
	pages             [][]byte
	exempt, scheduled []*conclavev1.RotationState
}

// rotatable yields the secrets and keys, without certificates and issuers.
func (r rotationReport) rotatable(yield func(*conclavev1.RotationState) bool) {
	for _, encoded := range r.pages {
		page := new(conclavev1.RotationReport)
		if err := proto.Unmarshal(encoded, page); err != nil {
			panic(err) // readReport has encoded it
		}
		for _, s := range page.Secrets {
			if !isIssued(s.Kind) && s.Kind != engine.KindIssuer && !yield(s) {
				return
			}
		}
	}
}

// rotationReport returns an empty report after it has noted a gap.
func (it *item) rotationReport(namespace string) rotationReport {
	it.credentials(namespace) // the report leaves out what the author may not see, without saying so
	r, err := once(it, "rotation report "+namespace, func() (rotationReport, error) {
		r, err := it.readReport(namespace, reportPage)
		if fault.Is(err, fault.Denied) && !errors.Is(err, errNeedsApproval) { // a policy may deny only the parameters
			return it.readReport(namespace, 0)
		}
		return r, err
	})
	if it.failed(namespace, reportPath, err) {
		return rotationReport{}
	}
	return r
}

// readReport reads a single page if the limit is 0.
func (it *item) readReport(namespace string, limit uint32) (r rotationReport, err error) {
	for after := ""; ; {
		page, err := send[*conclavev1.RotationReport](it, namespace, engine.Read, reportPath, &conclavev1.RotationReportRequest{After: after, Limit: limit})
		if err != nil {
			return r, err
		}
		encoded, err := proto.Marshal(page)
		if err != nil {
			return r, err
		}
		r.pages = append(r.pages, encoded)
		for _, s := range page.Secrets {
			hadSchedule := s.Proof != nil || s.Statement != nil || slices.Contains(s.Notes, "unproven")
			if s.Rotator != nil || hadSchedule {
				r.scheduled = append(r.scheduled, s)
			}
			if rotationException(s) != nil {
				r.exempt = append(r.exempt, s)
			}
		}
		if after = page.GetNextAfter(); after == "" {
			return r, nil
		}
	}
}
