// Package health observes whether a program works after it got new values.
package health

import (
	"context"
	"time"

	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/internal/turn"
)

// Probe has the means of observation. Both can be nil.
type Probe struct {
	// Ports returns the number of TCP ports that the program listens on.
	Ports func() int
	// Check runs the operator's command, and replaces the rule about ports.
	Check func(ctx context.Context) error
}

// Baseline is how a program was before a change.
type Baseline struct {
	Ports int
	// Failing says that its check already failed.
	Failing bool
}

// Verdict has a result of internal/turn, and what was observed.
type Verdict struct{ Result, Detail string }

// Before observes a program that is about to get new values.
func (p Probe) Before(ctx context.Context) Baseline {
	return Baseline{Ports: p.ports(), Failing: p.Check != nil && p.Check(ctx) != nil}
}

func (p Probe) ports() int {
	if p.Ports == nil {
		return 0
	}
	return p.Ports()
}

// After waits until the program has been healthy for turn.HoldTime, or until it has had
// turn.StartTime to become so. The caller notices an exit, and cancels ctx.
func (p Probe) After(ctx context.Context, before Baseline) Verdict {
	deadline, pause := time.Now().Add(turn.StartTime()), turn.HoldTime()/10
	var healthySince time.Time
	for {
		v := p.look(ctx, before)
		switch {
		case v.Result == turn.Failed && time.Now().After(deadline):
			v.Detail += " within " + span.String(turn.StartTime())
			return v
		case v.Result == turn.Failed:
			healthySince = time.Time{}
		case healthySince.IsZero():
			healthySince = time.Now()
		case time.Since(healthySince) >= turn.HoldTime():
			return v
		}
		if !sleep.For(ctx, pause) {
			return Verdict{}
		}
	}
}

func (p Probe) look(ctx context.Context, before Baseline) Verdict {
	if p.Check != nil {
		err := p.Check(ctx)
		switch {
		case err == nil:
			return Verdict{turn.Passed, "check passed"}
		case !before.Failing:
			return Verdict{turn.Failed, "did not pass its check"}
		}
	}
	switch {
	case before.Ports > 0 && p.ports() < before.Ports:
		return Verdict{turn.Failed, "did not listen on all its ports again"}
	case p.Check != nil:
		return Verdict{turn.Unhealthy, "failed its check before and after the change, and keeps the new values"}
	case before.Ports > 0:
		return Verdict{turn.Passed, "listening; no --check"}
	case p.Ports != nil:
		return Verdict{turn.Passed, "still running; no port seen, and no --check"}
	}
	return Verdict{turn.Passed, "files written and actions done; no check"}
}
