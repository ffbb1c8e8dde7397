// Package turn has the terms and times that programs and the cluster share during a rollout. See
// docs/internals/design/rollouts.md.
package turn

import (
	"time"

	"github.com/conclave-secrets/conclave/internal/inject"
)

// How a program takes a new value.
const (
	Restart  = "restart"
	Reload   = "reload"
	Workload = "workload"
	Never    = "never"
)

// The steps of a change. Ready accepts a granted turn, and the cluster stores it as Updating.
const (
	Waiting   = "waiting"
	Ready     = "ready"
	Updating  = "updating"
	Restoring = "restoring"
)

// The results of a change.
const (
	Passed    = "passed"
	Failed    = "failed"
	Unhealthy = "unhealthy"
	Unread    = "unread"
	// Crashed is for an exit soon after a start, which no change has caused.
	Crashed = "crashed"
)

// The states of a rollout.
const (
	Complete   = "complete"
	Running    = "running"
	Stopped    = "stopped"
	Incomplete = "incomplete"
)

// Place identifies a program across its restarts.
func Place(host, command string) string { return host + "/" + command }

// IsDisturbed reports whether a program may be down during a step.
func IsDisturbed(step string) bool { return step == Updating || step == Restoring }

// StartTime is how long a program may take to become healthy.
func StartTime() time.Duration { return inject.Shortened(5 * time.Minute) }

// HoldTime is how long it must then stay healthy.
func HoldTime() time.Duration { return inject.Shortened(10 * time.Second) }

// AcceptTime is how long a program has to accept a granted turn.
func AcceptTime() time.Duration { return inject.Shortened(30 * time.Second) }

// RenewalTime is the pause between two reports during a turn.
func RenewalTime() time.Duration { return inject.Shortened(30 * time.Second) }

// LossTime is how long a turn lasts without a report.
func LossTime() time.Duration { return inject.Shortened(2 * time.Minute) }

// ResponseTime is how long a program has to react to a change before it is not responding.
func ResponseTime() time.Duration { return inject.Shortened(time.Minute) }
