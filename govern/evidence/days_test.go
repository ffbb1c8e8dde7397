package evidence

import (
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
)

func TestRepeatedEvaluationOnlyFillsGaps(t *testing.T) {
	t.Parallel()
	dayWith := func(result string) *peerv1.EvidenceDayRecord {
		items := []*conclavev1.EvidenceResult{{Item: "audit", Result: result}}
		return &peerv1.EvidenceDayRecord{Frameworks: map[string]*peerv1.EvidenceDayRecord_Results{"pci": {Items: items}}}
	}
	for first, want := range map[string]string{evidencepack.NoEvidence: evidencepack.Met, evidencepack.NotMet: evidencepack.NotMet} {
		second := dayWith(evidencepack.Met)
		if keepViolations(second, dayWith(first)); !proto.Equal(second, dayWith(want)) {
			t.Errorf("%s and then met: %v, want %s", first, second, want)
		}
	}
}
