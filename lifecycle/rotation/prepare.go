package rotation

import (
	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// order is a step on its way. One of local, engine and webhook is set, or the result is known.
type order struct {
	id, step  string
	attempts  uint32
	offeredAt int64
	urgent    bool
	// local is a step that only changes the state.
	local func(*secretTx) error
	// engine says that the step is one of engine.Steps.
	engine bool
	// snapshot says that one is saved before the local step.
	snapshot bool

	view         *state.View
	webhook, key string
	body         []byte
	// plain says that the service gets and returns the string in the field "value". A secret
	// without a class stays an object, as services written for 0.2.0 expect.
	plain bool

	result  response
	failure error
}

// external reports whether the step sends a request to a webhook.
func (o *order) external() bool { return o != nil && o.webhook != "" && o.failure == nil }

// isOf reports whether nobody else has taken the step meanwhile.
func (o *order) isOf(t *secretTx) bool {
	return t.r.Id == o.id && t.r.Step == o.step && t.r.Attempts == o.attempts && t.r.OfferedAt == o.offeredAt
}

// prepare returns the next step of a secret, nil if nothing can be done now. Final adds the
// checks that are too slow for sorting steps into queues.
func (s *Store) prepare(at place, final bool) (o *order, err error) {
	_ = domain.Read(s.host, func(root *state.View) error { // a sealed node takes no step
		v, open := root.In(at.namespace)
		if !open {
			return nil
		}
		var t *secretTx
		if t, err = s.open(v.Begin(false), at); t != nil {
			o, err = t.nextOrder()
		}
		if final && err == nil && o != nil && t.isUnattended() {
			var why string
			if why, err = t.lockout(); why != "" {
				o.local = func(t *secretTx) error { return t.giveUp(onObstacle, postponed+why) }
			}
		}
		return nil
	})
	return o, err
}

func (t *secretTx) nextOrder() (o *order, err error) {
	if t.r.Id == "" || t.Deleted && t.r.Step != stepGrace {
		return nil, errNoSecret
	}
	o = &order{id: t.r.Id, step: t.r.Step, attempts: t.r.Attempts, offeredAt: t.r.OfferedAt, urgent: t.r.Compromised, view: t.tx.View}
	rotator := t.r.Policy.Rotator
	switch {
	case t.hasWorker():
		return o, t.direct(o)
	case t.hasSteps() && t.r.Intent != "":
		o.local = (*secretTx).await
		return o, nil
	case t.hasSteps():
		o.engine = true
		return o, nil
	case t.r.Policy.GetRole() != "" && t.r.Step == stepCreate:
		o.local = (*secretTx).renew
		return o, nil
	case t.r.Policy.GetRole() != "":
		waits, err := t.waits()
		o.local = (*secretTx).retireCertificate
		if waits {
			o.local = (*secretTx).glance
		}
		return o, err
	case t.values() == nil || rotator != byGenerate && rotator != byWebhook: // an earlier release began it
		o.local = func(t *secretTx) error { return t.giveUp(onLoss, "the "+rotator+" rotator cannot rotate this secret") }
		return o, nil
	case t.r.Step == stepGrace:
		if waits, err := t.waits(); waits || err != nil {
			o.local = (*secretTx).glance
			return o, err
		}
	}
	switch {
	case rotator == byGenerate && t.r.Step == stepCreate:
		o.result.value, o.failure = t.generate()
	case rotator == byGenerate:
	case t.r.Step == stepCreate && !t.r.Offered:
		o.local = (*secretTx).offer
	default:
		if o.failure = t.withheld(); o.failure != nil && !fault.Is(o.failure, fault.Unavailable) {
			return nil, o.failure
		}
		o.webhook = t.r.Policy.Webhook
		err = t.ask(o)
	}
	return o, err
}

// generate makes a new value in the form of the present one.
func (t *secretTx) generate() (*conclavev1.Value, error) {
	if s := t.r.Schedule.GetSettings(); s != nil {
		return t.generateRandom(s)
	}
	password, err := engine.PasswordsBy(t.call(), t.r.Policy.PasswordPolicy)
	if err != nil {
		return nil, err
	}
	return t.values().Generate(t.call(), password)
}
