package lifecycle_test

import (
	"fmt"
	"testing"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestChangesAreAnnounced(t *testing.T) {
	s := newService(t)
	const hook = `{"url": "http://127.0.0.1:1/", "allow_loopback": true, "events": %q, "owner": %q, "environments": %q}` // no job delivers
	s.Write("sys/webhooks/team", hook, "variables.*", "web", "dev")
	s.Write("sys/webhooks/all", hook, "*", "web", "dev")
	s.Write("sys/webhooks/other", hook, "variables.*", "pay", "dev")
	seen := 0
	for _, step := range []struct {
		verb              engine.Verb
		path, input, want string
	}{
		{engine.Write, dev, setURL, "+URL ~ -"},
		{engine.Write, dev, `{"set": [{"name": "PORT", "value": "2"}], "dry_run": true}`, ""},
		{engine.Write, prod, `{"set": [{"name": "PORT", "value": "2"}]}`, ""},
		{engine.Write, config, `{"data": {"PORT": "canary"}}`, "+ ~PORT -KEY"},
		{engine.Write, target, `{"data": {"password": "shared", "unused": "1"}}`, ""},
		{engine.Write, target, `{"data": {"password": "canary"}}`, "+ ~URL -"},
		{engine.Write, "secret/data/web/orders/dev/previews/config", `{"data": {"PORT": "3"}}`, ""},
		{engine.Delete, config, "", "+ ~ -PORT, URL"},
	} {
		s.Op(step.verb, step.path, step.input)
		got := ""
		for _, e := range s.PendingEvents()[seen:] {
			seen++
			got += fmt.Sprintf("+%s ~%s -%s", e.Data["added"], e.Data["changed"], e.Data["removed"])
			s.expect(e, "variables.changed", "service:web/orders", "author:first-operator", "!canary")
		}
		if got != step.want {
			t.Errorf("%s %s: got %q, want %q", step.path, step.input, got, step.want)
		}
	}
}

func TestRotationsAreAnnounced(t *testing.T) {
	s := newService(t)
	s.Write(dev, setURL)
	s.Write("secret/metadata/web/shared/dev/db", `{"class": "password"}`)
	s.AddWebhook("team", "http://127.0.0.1:1/", "variables.changed")
	s.Write("sys/rotation/policies/db", `{"path": "secret/web/shared/dev/db", "max_age": "90d", "rotator": "generate"}`)
	defer s.RunJobs("rotation-steps", "intents")()
	s.Write("sys/rotation/rotate/secret/web/shared/dev/db", `{}`)
	testwait.Eventually(t, func() error {
		if all := s.PendingEvents(); len(all) != 1 || all[0].Data["changed"] != "URL" {
			return fmt.Errorf("the events are %v", all)
		}
		return nil
	})
}
