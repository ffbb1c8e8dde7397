// Package guard makes one decision for each secret that a request or job affects, from break-glass
// orders and approval requirements, and rejects the writes that no decision covers. See
// docs/internals/design/access.md#route-impact.
package guard

import (
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/approval/required"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// Guard decides and verifies.
type Guard struct {
	Mounts *mount.Router
	Orders *cutoff.Gate
	// IncludersOf returns the services that a subject changes through a shared set.
	IncludersOf func(tx *state.Tx, now time.Time, s mount.Subject) ([]mount.Subject, error)
	// IsReferrer reports whether the caller is a service that receives a scheduled secret through a
	// reference.
	IsReferrer func(now time.Time, caller *access.Caller, s mount.Subject) bool
}

// ReachesIncluders reports whether an action on a shared set can change what its includers receive.
// KV's own routes can relabel the set, which takes it out of their scope. Other routes relabel only
// marks and schedules.
func ReachesIncluders(s mount.Subject) bool {
	changes := s.Action.Has(impact.Change|impact.Destroy|impact.Relocate) || s.Route != nil && s.Action.Has(impact.Relabel)
	return changes && !s.ByService
}

// Decide returns the denial of a call by an order, or the records of the requirements whose
// approvals it needs. It has no side effects. The caller's policies are not its concern.
func (g *Guard) Decide(c cutoff.Call) (requirements []string, err error) {
	if c.Subjects == nil {
		c.Subjects = c.Target.AppendSubjects(nil, c.View)
	}
	requirements = g.RequirementsFor(c.View, c.Now, c.Caller, c.Subjects)
	for _, s := range c.Subjects {
		if !ReachesIncluders(s) || c.View.RevisionOf(required.Fence) == 0 {
			continue
		}
		// Orders are not inherited: one locked service must not block replacing a shared key.
		includers, err := g.IncludersOf(c.View.Begin(false), c.Now, s)
		if err != nil {
			return nil, err
		}
		requirements = append(requirements, Requirements(c.View, includers)...)
	}
	return requirements, g.admit(c)
}

// The reasons of MayRead. The denial by an order has the code fault.BreakGlassOrder.
var (
	ErrNoPermission  = fault.New(fault.Denied, "permission denied: you cannot read it")
	ErrNeedsApproval = fault.New(fault.Denied, "reading the secret requires approval")
)

// MayRead returns nil if policies, orders and approval requirements all let a caller make a read
// now. Remote is the caller's address, or empty.
func (g *Guard) MayRead(caller *access.Caller, remote string, r mount.Request) error {
	if !g.Mounts.Allows(caller.ACL, r) {
		return ErrNoPermission
	}
	return g.CheckRead(cutoff.Call{View: r.View, Now: r.Now, Caller: caller, Remote: remote, Target: r.Target})
}

// CheckRead is MayRead without the caller's policies.
func (g *Guard) CheckRead(c cutoff.Call) error {
	c.Verb = engine.Read
	requirements, err := g.Decide(c)
	if err == nil && len(requirements) > 0 {
		return ErrNeedsApproval
	}
	return err
}

func (g *Guard) admit(c cutoff.Call) error {
	if inject.Off("indirect-orders") {
		c.Subjects = nil
	}
	if inject.Off("granting-routes") {
		c.Access = impact.Neutral
	}
	return g.Orders.Admit(c)
}

// RequirementsFor is Requirements for one caller. A service that refers to the scheduled variable
// of another one keeps reading it.
func (g *Guard) RequirementsFor(v *state.View, now time.Time, caller *access.Caller, subjects []mount.Subject) []string {
	records := Requirements(v, subjects)
	if len(records) == 0 || len(subjects) != 1 {
		return records
	}
	s := subjects[0]
	if s.Action != impact.Reveal || !g.IsReferrer(now, caller, s) {
		return records
	}
	s.ByService = true
	return Requirements(v, []mount.Subject{s})
}

// Requirements returns those of the subjects themselves. It ignores subjects in other namespaces,
// whose approvers could not see the request.
func Requirements(v *state.View, subjects []mount.Subject) (records []string) {
	if len(subjects) == 0 || v.RevisionOf(required.Fence) == 0 {
		return nil
	}
	for i := range subjects {
		s := &subjects[i]
		if s.Mount == nil || s.View.Namespace() != v.Namespace() || neverWaits(s.Route) {
			continue
		}
		covering := required.Covering
		if s.ByService {
			covering = required.OfPath
		}
		candidates := covering(v, s.Mount.Prefix, s.Name)
		if s.Tree {
			candidates = append(candidates, required.Below(v, s.Mount.Prefix, s.Name)...)
		}
		records = append(records, slices.DeleteFunc(candidates, func(record string) bool { return !applies(record, s) })...)
	}
	return records
}

// neverWaits reports whether a route is public, a list or a revocation.
func neverWaits(r *engine.Route) bool {
	return r != nil && (r.Anonymous || r.Verb.Lists() || r.Impact.Action == impact.Change && r.Impact.Access == impact.Withdraws)
}

func applies(record string, s *mount.Subject) bool {
	switch {
	case s.Action.Has(impact.Probe | impact.Use | impact.Reveal | impact.Configure | impact.Relocate):
		return true
	case s.Route != nil && !s.Mount.IsKV() && record == required.Record(s.Mount.Prefix, ""):
		return true
	}
	// A new label or the end of a pause can put the secret under a rotator.
	return s.Action.Has(impact.Writes) && required.Protects(s.View, record)
}

// Reading returns the subjects of a read of one credential.
func Reading(v *state.View, m *mount.Mount, name string) []mount.Subject {
	return []mount.Subject{{View: v, Mount: m, Name: name, Action: impact.Reveal}}
}

// ReadNeedsApproval reports whether a requirement covers the value of a credential.
func ReadNeedsApproval(v *state.View, m *mount.Mount, name string) bool {
	return len(Requirements(v, Reading(v, m, name))) > 0
}
