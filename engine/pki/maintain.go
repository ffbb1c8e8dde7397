package pki

import (
	"context"
	"fmt"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// The names of planned work.
const (
	dueMaintain = "maintain"
	dueTidy     = "tidy"
	dueNotify   = "notify"
)

func due(_ context.Context, call *engine.Call) error {
	switch call.Path {
	case dueTidy:
		return continueTidy(call)
	case dueNotify:
		return notifyRelated(call)
	}
	return maintain(call)
}

// planMaintenance has the schedule evaluated again, after a change of what it depends on.
func planMaintenance(call *engine.Call) { engine.Plan(call.Tx, call.Now, dueMaintain) }

// maintenance is one run, which collects its alarms and the time of the next run.
type maintenance struct {
	call   *engine.Call
	next   time.Time
	alarms []string
}

// isDue reports whether a time has come. Otherwise, it plans a run for then.
func (m *maintenance) isDue(t time.Time) bool {
	if t.Unix() <= m.call.Now.Unix() {
		return true
	}
	if t.Before(m.next) {
		m.next = t
	}
	return false
}

func (m *maintenance) alarm(format string, args ...any) {
	m.alarms = append(m.alarms, fmt.Sprintf(format, args...))
}

// maintain renews issuers and CRLs, starts automatic tidy operations, and raises alarms.
func maintain(call *engine.Call) error {
	m := &maintenance{call: call, next: call.Now.Add(maxPeriod)}
	for _, step := range []func() error{m.renewIssuers, m.renewCRLs, m.autoTidy} {
		if err := step(); err != nil {
			return err
		}
	}
	engine.SetAlarms(call.Tx, m.alarms)
	s, planned, err := engine.Load(call.Tx, schedulePath, new(conclavev1.PKISchedule))
	if err != nil {
		return err
	}
	if planned && s.Next != call.Now.Unix() { // a step can have planned another run for now
		engine.Unplan(call.Tx, time.Unix(s.Next, 0), dueMaintain)
	}
	engine.Plan(call.Tx, m.next, dueMaintain)
	return engine.Store(call.Tx, schedulePath, &conclavev1.PKISchedule{Next: m.next.Unix()})
}

func (m *maintenance) renewCRLs() error {
	config, err := crlConfig.get(m.call)
	if err != nil {
		return err
	}
	p, err := loadPeriod(m.call.Tx)
	if err != nil {
		return err
	}
	issuers, err := Issuers(m.call)
	if err != nil {
		return err
	}
	counts := map[string]int64{}
	for r := range listed(m.call.Tx, "", p) {
		counts[r.CA]++
	}
	for _, i := range issuers {
		if limit := config.MaxCrlEntries; limit > 0 && counts[i.CA] > limit {
			m.alarm("the CRL of the issuer %s has more than %d entries, which clients may not accept; use shorter TTLs or a new issuer, or raise max_crl_entries", i.label(), limit)
		}
	}
	length := min(duration(config.Expiry)/2, maxPeriod)
	if !m.isDue(time.Unix(p.Started, 0).Add(length)) {
		return nil
	}
	m.isDue(m.call.Now.Add(length))
	return startPeriod(m.call)
}
