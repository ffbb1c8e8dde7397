package collect

import (
	"path"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
)

const (
	reportPath = "sys/rotation/report"
	reportPage = 2000
)

// rotationReport is the rotation report of a namespace.
type rotationReport struct {
	// pages stay encoded, which takes a fraction of the memory.
	pages  [][]byte
	exempt []*conclavev1.RotationState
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
	r, err := once(it, "rotation report "+namespace, func() (rotationReport, error) { return it.readReport(namespace) })
	if it.failed(namespace, reportPath, err) {
		return rotationReport{}
	}
	return r
}

func (it *item) readReport(namespace string) (r rotationReport, err error) {
	for after, limit := "", it.pageSize(namespace); ; {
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
			if rotationException(s) != nil {
				r.exempt = append(r.exempt, s)
			}
		}
		if after = page.GetNextAfter(); after == "" {
			return r, nil
		}
	}
}

// pageSize is 0, for a single page, if the author's policies deny the parameters of a page.
func (it *item) pageSize(namespace string) uint32 {
	q := &policy.Question{Path: path.Join(namespace, reportPath), Capability: policy.Read, Now: it.Now, Parameters: func() []engine.Parameter {
		return []engine.Parameter{{Names: []string{"after"}}, {Names: []string{"limit"}}}
	}}
	if !it.Caller.ACL.Decide(q).Allowed {
		return 0
	}
	return reportPage
}
