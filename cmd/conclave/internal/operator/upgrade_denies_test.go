package operator

import (
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/core/policy"
)

func TestDeniesThatWillOverrideARoleNeedAStep(t *testing.T) {
	t.Parallel()
	parse := func(name, text string) *policy.Policy {
		p, err := policy.Parse(name, []byte(text))
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	deny := func(path string) string { return `path "` + path + `" { capabilities = ["deny"] }` + "\n" }
	generated := []*policy.Policy{
		parse("team.web.prod.viewer", `path "secret/data/web/+/prod/*" { capabilities = ["read"] }`),
		parse("team.web.prod.admin", `path "secret/data/web/+/prod/*" { capabilities = ["read", "update"] }`),
		parse("team.gone.prod.viewer", `path "other/data/gone/+/prod/*" { capabilities = ["read"] }`),
		parse("app.pay.api.prod", `path "other/data/pay/api/prod/*" { capabilities = ["read"] }`),
	}
	for text, changes := range map[string]bool{
		deny("secret/data/+/+/prod/*"):                                    true,
		deny("secret/data/+/billing/*"):                                   true,
		deny("unused") + deny("secret/*"):                                 true,
		deny("secret/data/+/+/dev/*"):                                     false,
		deny("secret/data/web/billing/*"):                                 false,
		deny("other/*"):                                                   false,
		deny("secret/data/+/+/prod/*") + deny("secret/data/web/+/prod/*"): false,
		`path "secret/*" { capabilities = ["deny"], expiration = "2001-01-01T00:00:00Z" }`: false,
	} {
		s := &stepSearch{namespace: "eu"}
		s.checkDenies(append([]*policy.Policy{parse("limit", text)}, generated...), []string{"team.web.prod."}, time.Now())
		isNamed := len(s.steps) == 1 && s.steps[0].Object == "the policy limit" && strings.HasSuffix(s.steps[0].Command, "policy show limit --namespace eu")
		if isNamed != changes || !changes && len(s.steps) > 0 {
			t.Errorf("%s has the steps %+v", text, s.steps)
		}
	}
}
