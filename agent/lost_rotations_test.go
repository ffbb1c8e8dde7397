package agent

import (
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/exposure"
)

// A program kept its password permanently if the cluster could not report a successful check.
func TestOnlyAVerifiedPasswordIsKept(t *testing.T) {
	scheduled := func(version uint32, verified string) *report {
		s := &client.Secret{Version: version, Created: time.Unix(int64(version), 0)}
		s.Metadata.Custom = map[string]string{exposure.Worker: "web/shop/prod", exposure.Verified: verified}
		return &report{content: content{version: version, secret: s}}
	}
	const before, rotated, after = "2026-01-01T00:00:00Z", "2026-02-01T00:00:00Z", "2026-03-01T00:00:00Z"
	for name, c := range map[string]struct {
		restored, inUse *report
		isKept          bool
	}{
		"not checked since the restore": {scheduled(1, before), scheduled(2, rotated), true},
		"checked since the restore":     {scheduled(1, after), scheduled(2, rotated), false},
		"never verified":                {scheduled(1, ""), scheduled(2, ""), false},
	} {
		if got := c.restored.undoesRotation(c.inUse); got != c.isKept {
			t.Errorf("%s: kept is %t", name, got)
		}
	}
}
