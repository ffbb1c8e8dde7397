package upgrade

import (
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

func TestFollowerWarning(t *testing.T) {
	t.Parallel()
	const older, newest = NewestFormat - 1, NewestFormat
	for name, tt := range map[string]struct {
		role, partner         string
		format, partnerFormat uint32
		connected             bool
		want                  string
	}{
		"never paired":                      {role: "none"},
		"unpaired primary":                  {role: "primary"},
		"upgraded follower":                 {"primary", "west", older, newest, true, ""},
		"older follower":                    {"primary", "west", older, older, true, "does not raise its format"},
		"older follower during a failover":  {"switching", "west", older, older, true, "does not raise its format"},
		"absent follower":                   {"primary", "west", older, 0, false, "dr unpair"},
		"follower that is cut off":          {"primary", "west", newest, older, false, "receives no writes"},
		"released leader, absent follower":  {"primary", "west", 0, 0, false, "dr unpair"},
		"on a follower of an older primary": {"follower", "east", newest, older, true, ""},
		"on a follower of a newer primary":  {"follower", "east", older, newest, false, "receives no writes"},
		"on a follower without its primary": {"follower", "east", older, 0, false, ""},
		"on a fenced cluster":               {"fenced", "east", older, newest, true, ""},
	} {
		got := FollowerWarning(&conclavev1.ReplicationStatus{
			Role: tt.role, Partner: tt.partner, Format: tt.format, PartnerFormat: tt.partnerFormat, Connected: tt.connected,
		})
		if (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
			t.Errorf("%s: the warning is %q, want %q", name, got, tt.want)
		}
	}
}
