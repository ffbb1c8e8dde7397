package client

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// The errors are those of 0.5.0. e2e/compat runs that release in make soak.
var (
	errUnknownField = invalid(`unknown field "not_covered"; valid fields: secret, claim`)
	errUnknownItem  = invalid("the value of secrets must be a list, each item a JSON object")
)

func TestAReportLosesOneReleaseAtATime(t *testing.T) {
	t.Parallel()
	report := &conclavev1.ReportStepRequest{
		OldRejected: true, Address: "db", NotCovered: []string{"Open sessions."}, VerifiedAddresses: []*conclavev1.DatabaseAddress{{Host: "replica"}},
	}
	sent := proto.CloneOf(report)
	for06 := olderReport(report, errUnknownField)
	if want := (&conclavev1.ReportStepRequest{OldRejected: true, Address: "db", NotCovered: report.NotCovered}); !proto.Equal(for06, want) {
		t.Errorf("0.6.0 gets %v", for06)
	}
	for05 := olderReport(for06, errUnknownField).(*conclavev1.ReportStepRequest)
	if !for05.OldRejected || for05.NotCovered != nil || !strings.HasPrefix(for05.Address, "db (not verified") {
		t.Errorf("0.5.0 gets %v", for05)
	}
	if last := olderReport(for05, errUnknownField); last != nil || !proto.Equal(report, sent) {
		t.Errorf("another attempt has %v, and the caller's report is %v", last, report)
	}
}

func TestWhatIsSentAgain(t *testing.T) {
	t.Parallel()
	type secret = conclavev1.ConfirmInstanceRequest_Secret
	confirmation := &conclavev1.ConfirmInstanceRequest{Secrets: []*secret{{Path: "a", Unread: true}}, Program: &conclavev1.ProgramReport{Takes: "restart"}}
	for name, c := range map[string]struct {
		in, want proto.Message
		failure  error
	}{
		"a field of an item": {confirmation, &conclavev1.ConfirmInstanceRequest{Secrets: []*secret{{Path: "a"}}}, errUnknownItem},
		"another error":      {confirmation, nil, invalid("host must have at most 255 bytes")},
		"a restriction":      {&conclavev1.AddLimitedMemberRequest{Additive: true}, nil, errUnknownField},
		"a check that has found a revoked value": {
			&conclavev1.ReportStepRequest{FormerAcceptedAt: []string{"db:5432"}}, &conclavev1.ReportStepRequest{Failure: "not verified: a revoked value works at db:5432"}, errUnknownField,
		},
	} {
		if got := olderReport(c.in, c.failure); !proto.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
