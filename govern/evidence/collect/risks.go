package collect

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/internal/advice"
)

var acceptedRisksItem = definition{"accepted-risks", "Accepted risks", (*item).acceptedRisks, []criterion{
	{
		text:  "Every exception in force has a reason, an approver and an end date within the framework's limit.",
		check: (*item).checkExceptions, metIfNone: true,
	},
}}

// exception is an accepted risk that is in force.
type exception struct {
	reason, requester, approver string
	expires                     time.Time
}

func (e *exception) String() string {
	return fmt.Sprintf("Approved by %s until %s: %s", e.approver, date(e.expires), e.reason)
}

// approved is what the API's exceptions have in common.
type approved interface {
	GetReason() string
	GetRequestedBy() string
	GetApprovedBy() string
	GetExpires() *timestamppb.Timestamp
}

func exceptionOf(a approved, inForce bool) *exception {
	if !inForce {
		return nil
	}
	return &exception{a.GetReason(), a.GetRequestedBy(), a.GetApprovedBy(), timeOf(a.GetExpires())}
}

func rotationException(s *conclavev1.RotationState) *exception {
	return exceptionOf(s.Exception, slices.Contains(s.Notes, "exempt"))
}

func (it *item) findingException(f *conclavev1.Finding) *exception {
	// The state gone hides an acceptance, which still applies to the open leak.
	hidden := f.State == "gone" && f.Leak == "open" && f.Acceptance.GetApprovedBy() != "" && f.Acceptance.Expires.AsTime().After(it.Now)
	return exceptionOf(f.Acceptance, f.State == "accepted" || hidden)
}

func (it *item) checkExceptions() int {
	t := it.table("exceptions", "Exceptions in force", "namespace", "kind", "object", "reason", "requested_by", "approved_by", "expires")
	for _, namespace := range it.namespaces() {
		check := func(kind, object, fix string, e *exception) {
			t.Add(namespace, kind, object, e.reason, e.requester, e.approver, evidencepack.Stamp(e.expires))
			if e.reason == "" || e.approver == "" {
				it.violation(namespace, object, "Its exception lacks a reason or an approver.", fix)
			}
			if limit := it.want.MaxExceptionSeconds; e.expires.Sub(it.Now) > seconds(limit) {
				it.violation(namespace, object, fmt.Sprintf("Its exception lasts until %s, more than %s from now.", date(e.expires), duration(limit)), fix)
			}
		}
		for _, s := range it.rotationReport(namespace).exempt {
			check("rotation", s.Path, "rotation except "+advice.Quote(s.Path)+" --end", rotationException(s))
		}
		for _, f := range it.findings(namespace).GetFindings() {
			if e := it.findingException(f); e != nil {
				check("finding", "finding "+f.Id, "findings accept "+f.Id+" --end", e)
			}
		}
		for _, e := range it.crossingExceptions(namespace) {
			check("environments", e.Identity, "delete sys/access/exceptions/"+e.Id, exceptionOf(e, true))
		}
	}
	return t.Len()
}

func (it *item) acceptedRisks() {
	it.notCovered("Exceptions that ended during the period. The days on which they applied have the result accepted.")
}
