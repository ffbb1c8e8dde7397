package database

import (
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/schedule"
)

const (
	minPeriod = 5 * time.Second
	minWindow = time.Hour
)

// plan says when a static role is rotated.
type plan struct {
	period time.Duration
	times  *schedule.Schedule // nil without one
	// window is for how long after its time a rotation may begin; 0 means for ever.
	window time.Duration
}

func planOf(r *conclavev1.DatabaseStaticRole) (*plan, error) {
	p := &plan{period: time.Duration(r.RotationPeriod) * time.Second, window: time.Duration(r.RotationWindow) * time.Second}
	switch {
	case (r.RotationPeriod == 0) == (r.RotationSchedule == ""):
		return nil, fault.New(fault.Invalid, "a static role requires either rotation_period, such as 24h, or rotation_schedule, such as '0 3 * * SAT'")
	case r.RotationSchedule == "":
		if p.period < minPeriod || r.RotationPeriod > engine.Century || r.RotationWindow != 0 {
			return nil, fault.New(fault.Invalid, "rotation_period must be at least %v, and rotation_window requires rotation_schedule", minPeriod)
		}
		return p, nil
	case r.RotationWindow != 0 && p.window < minWindow || r.RotationWindow > engine.Century:
		return nil, fault.New(fault.Invalid, "rotation_window must be at least %v", minWindow)
	}
	var err error
	if p.times, err = schedule.Parse(r.RotationSchedule); err != nil {
		return nil, err
	}
	return p, nil
}

// next is when the next rotation after a time is due.
func (p *plan) next(after time.Time) time.Time {
	if p.times != nil {
		return p.times.Next(after)
	}
	return after.Add(p.period)
}

// missed reports whether a rotation that was due then has to wait for the next time.
func (p *plan) missed(due, now time.Time) bool { return p.window != 0 && now.After(due.Add(p.window)) }
