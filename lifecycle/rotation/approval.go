package rotation

import (
	"github.com/conclave-secrets/conclave/core/approval/required"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Webhooks returns the webhooks that the policies of a namespace send values to.
func Webhooks(v *state.View) (names []string, err error) {
	all, err := loadRules(v.Begin(false))
	for _, r := range all {
		if r.Rotator == byWebhook {
			names = append(names, r.Webhook)
		}
	}
	return names, err
}

// checkApproved keeps a secret that requires approval from a webhook that its requirement does not
// name. An emergency rotation never waits for that.
func (t *secretTx) checkApproved(binding string) error {
	name := t.r.Policy.Webhook
	allowed, err := required.AllowsRotator(t.tx, t.Mount.Prefix, t.Name, name, binding)
	if err != nil || allowed || t.r.Emergency {
		return err
	}
	return fault.New(fault.Unavailable, "the secret requires approval; allow its webhook with 'conclave approval require --rotator-webhook %s'", advice.Quote(name))
}
