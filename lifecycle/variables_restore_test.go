package lifecycle_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/engine"
)

func TestRestoreSkipsVariablesWhoseReferencesChanged(t *testing.T) {
	const refer = `{"set": [{"name": "%s", "value": "${secret/web/shared/dev/db#password}", "reference": true}], "grant": true}`
	for name, x := range map[string]struct {
		before, after string
		skips         bool
	}{
		"a literal became a reference": {`{"set": [{"name": "DB", "value": "first"}]}`, fmt.Sprintf(refer, "DB"), true},
		"a reference was removed":      {fmt.Sprintf(refer, "DB"), `{"unset": ["DB"]}`, true},
		"a username moved out":         {fmt.Sprintf(refer, "DB"), strings.Replace(fmt.Sprintf(refer, "DB"), "${", "${secret/web/shared/dev/db#user}:${", 1), true},
		"a set was included":           {`{"set": [{"name": "DB", "value": "first"}]}`, `{"include": ["web/common"], "grant": true}`, true},
		"a reference was added":        {`{"set": [{"name": "DB", "value": "first"}]}`, fmt.Sprintf(refer, "OTHER"), false},
		"a literal was changed":        {fmt.Sprintf(refer, "DB"), `{"set": [{"name": "PORT", "value": "2"}]}`, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := newServiceWithSets(t)
			s.Write("secret/data/web/shared/dev/db", `{"data": {"password": "shared", "user": "shop"}}`)
			s.Write(dev, "%s", x.before)
			saved := s.Snapshot()
			s.Write(dev, "%s", x.after)
			out := s.MustRestore(new(snapshot.Request), saved)
			if skips := out.Skipped == 1; skips != x.skips || out.Skipped+out.Different != 1 {
				t.Errorf("the restore: %v", out)
			}
		})
	}
}

func TestCheckFailsForASetThatTheAppCannotRead(t *testing.T) {
	s := newServiceWithSets(t)
	s.Write(dev, `{"include": ["web/common"], "grant": true}`)
	saved := s.Snapshot()
	s.Write(dev+"/includes", `{"sets": []}`)
	s.MustRestore(&snapshot.Request{Secret: "secret/web/orders/dev/config"}, saved)
	if check := fmt.Sprint(s.Write("sys/apps/web/orders/dev/check", `{}`)); !strings.Contains(check, "cannot read the shared set") {
		t.Error(check)
	}
}

// The conversion to overlap adds the username to the secret, and is no rotation.
func TestRestoreKeepsTheFieldsOfASchedule(t *testing.T) {
	s := newOverlap(t, "URL=postgres://shop:PW@db/shop")
	s.Write(rotations+"URL/schedule", `{"rotator": "database", "every": "30d"}`)
	saved := s.Snapshot()
	s.Write(rotations+"URL/schedule", `{"rotator": "database/overlap"}`)
	s.MustRestore(new(snapshot.Request), saved)
	s.expect(s.Op(engine.Read, dev, ""), "name:URL", "!status:broken")
}
