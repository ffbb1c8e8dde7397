package auditsink

import (
	"testing"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit/sink"
)

// At the same address, other credentials can belong to another tenant.
func TestNewCredentialsRaiseTheAlarm(t *testing.T) {
	t.Parallel()
	for changed, want := range map[*sink.Settings]bool{
		{Token: "a"}: true, {Username: "a"}: true, {TokenHeader: "a"}: true, {ClientCertificate: "a"}: true,
		{Description: "a"}: false, {Ca: "a"}: false,
	} {
		v := version{AuditSinkRecord: &peerv1.AuditSinkRecord{Retired: 1, Changes: sink.Changes(new(sink.Settings), changed)}}
		if v.alarming() != want {
			t.Errorf("a change of %q raises an alarm: %v, want %v", v.Changes, !want, want)
		}
	}
}
