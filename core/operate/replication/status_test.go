package replication

import (
	"strings"
	"testing"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
)

func TestPairingAlarmExpires(t *testing.T) {
	t.Parallel()
	now := time.Unix(1_800_000_000, 0)
	pairings := []*peerv1.Pairing{
		{Time: now.Add(-pairingAlarmLasts).Unix(), Partner: "old", TokenCreator: "alice"},
		{Time: now.Unix(), Partner: "new", TokenCreator: "bob"},
	}
	if text := alarmOfPairings(pairings, now); strings.Contains(text, "alice") || !strings.Contains(text, "cluster new") || !strings.Contains(text, "bob") {
		t.Errorf("the alarm is %q", text)
	}
	if text := alarmOfPairings(pairings, now.Add(pairingAlarmLasts)); text != "" {
		t.Errorf("the alarm does not end: %q", text)
	}
}
