package lifecycle_test

import (
	"testing"

	"github.com/conclave-secrets/conclave/engine"
)

// A requirement stopped production at its next start, and only a warning said so.
func TestARequirementCannotStopAService(t *testing.T) {
	s := newServiceWithSets(t)
	s.Write(dev, setURL)
	s.Write(dev, `{"include": "web/common", "grant": true}`)
	s.Write("secret/data/web/orders/dev/unused", `{"data": {"a": "b"}}`)
	s.asApp("web/orders/dev")
	s.Person("lead", "default")
	for _, path := range []string{"secret", "secret/web/orders/dev", devVariables, "secret/web/shared/dev/db", "secret/web/common/dev/config"} {
		s.Rejects(engine.Write, "sys/approval-requirements/"+path, `{"approvers": ["lead"]}`, "web/orders (dev) would no longer start")
	}
	s.RequireApproval("secret/web/orders/dev/unused")
	s.expect(s.Write("sys/apps/web/orders/dev/check", `{}`), "the service can read all", "!require approval")
}

// The check only warned that it could not read the variables.
func TestCheckFailsForAServiceThatARequirementStops(t *testing.T) {
	for _, path := range []string{devVariables, "secret/web/shared/dev/db", "secret/web/common/dev/config"} {
		t.Run(path, func(t *testing.T) {
			s := newServiceWithSets(t)
			s.Write(dev, setURL)
			s.Write(dev, `{"include": "web/common", "grant": true}`)
			s.RequireApproval(path)
			s.expect(s.Write("sys/apps/web/orders/dev/check", `{}`), "would not start: its variables, or a secret that they use, require approval")
		})
	}
}
