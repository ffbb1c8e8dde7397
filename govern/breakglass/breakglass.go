// Package breakglass carries out orders that end all that a selector matches.
//
// An order is a statement that approvers sign with their certificates. The last approval puts it in
// force, in one entry: from then on package cutoff refuses calls by it. The leader's job does the
// rest, see steps.go. Each step is committed with the status of its targets, so any leader goes on
// where the last one stopped. docs/internals/design/governance.md#break-glass-orders has the
// reasons.
package breakglass

import (
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/auditlog/auditsearch"
	"github.com/conclave-secrets/conclave/core/credential/intent"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/core/operate/ceremony"
	"github.com/conclave-secrets/conclave/core/operate/joinrule"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/govern/findings"
	"github.com/conclave-secrets/conclave/lifecycle/enrollment"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

// Parts are the domains that orders act on.
type Parts struct {
	Host       domain.Host
	Log        *audit.Log
	Gate       *cutoff.Gate
	Mounts     *mount.Router
	Policies   *access.Policies
	Identities *identity.Store
	Tokens     *token.Store
	Readers    *readers.Store
	Intents    *intent.Store
	Rotations  *rotation.Store
	Enrolled   *enrollment.Store
	Inventory  *inventory.Store
	Variables  *variables.Store
	Members    *member.Store
	JoinRule   *joinrule.Store
	Authority  *authority.Store
	Terms      *ceremony.Terms
	Findings   *findings.Store
	Searches   *auditsearch.Store
	Backups    intent.Archives
}

// Store plans orders and carries them out. Make it with New.
type Store struct {
	Parts
	wake chan struct{}
	// matched has, by the ids of orders, what this node has found at their last approval.
	matched sync.Map
	counter *prometheus.CounterVec
}

// New returns a store.
func New(p Parts) *Store {
	return &Store{Parts: p, wake: make(chan struct{}, 1), counter: newCounter()}
}

var recordKinds = engine.Declare(engine.RestoreNever, cutoff.TablePath, cutoff.MarksPrefix+"*", cutoff.ReadsPrefix+"*", pagesPrefix+"*", ordersPrefix+"*", drillPath)

// Domain has the routes and the leader's jobs.
func (s *Store) Domain() domain.Domain {
	routes := domain.ForOperators(
		engine.Handle(engine.Read, "breakglass/settings", "read the break-glass approvers", s.readiness),
		engine.Handle(engine.Write, "breakglass/settings", "set the approvers when too few are available to approve the change", s.writeSettings).Accepts(schema.Requiring("approvers", "threshold")).
			WithAccess(impact.Either),
		engine.Handle(engine.Read, "breakglass/plan", "preview the targets of an order", s.plan).Affecting(impact.Describe),
		engine.Handle(engine.Write, "breakglass/orders", "propose an order", s.propose).Accepts(schema.Requiring("incident", "reason", "actions")).
			Affecting(impact.Describe),
		engine.Handle(engine.Read, "breakglass/orders", "list orders", s.listOrders),
		engine.Handle(engine.Read, "breakglass/orders/+", "read an order with its timeline", s.readOrder),
		engine.Handle(engine.Delete, "breakglass/orders/+", "withdraw an order that is not approved yet", s.withdraw),
		engine.Handle(engine.Write, "breakglass/orders/+/approve", "approve an order with a signature", s.approve).Accepts(schema.Just("signature")).Approving(s.checkApprover).
			Affecting(impact.Describe).WithAccess(impact.Withdraws),
		engine.Handle(engine.Write, "breakglass/orders/+/resume", "retry the unfinished steps of an order", s.resume),
		engine.Handle(engine.Write, "breakglass/orders/+/accept", "accept the residual targets of an order", s.accept),
		engine.Handle(engine.Read, "breakglass/orders/+/targets", "list the targets of an order", listTargets),
		engine.Handle(engine.Read, "breakglass/orders/+/audit", "read this node's audit records for an order", s.audited),
		engine.Handle(engine.Read, "breakglass/drills/last", "read the report of the last drill that passed", lastDrill),
		engine.Handle(engine.Read, "breakglass/drills", "list the kinds of credentials in use and their drill steps", s.drillSteps).Affecting(impact.Describe),
		engine.Handle(engine.Write, "breakglass/drills", "sign the report of a drill", s.signReport).Accepts(schema.Requiring("checks")),
	)
	for i := range routes {
		routes[i].Frees, routes[i].Unmetered = routes[i].Verb == engine.Write, true // an intruder may have used up both
	}
	ask := engine.Handle(engine.Write, "breakglass/access", "request emergency access", s.askAccess).Accepts(schema.Requiring("incident", "reason", "actions", "role")).
		WithAccess(impact.Grants)
	claim := engine.Handle(engine.Write, "breakglass/access/+", "claim the token for approved emergency access", s.claimAccess).Freeing().WithAccess(impact.Grants)
	ask.RootNamespace, claim.RootNamespace = true, true
	return domain.Domain{
		Metrics:       s,
		Records:       recordKinds,
		Sys:           engine.Administering(impact.Neutral, append(routes, ask, claim)...),
		Tidy:          []domain.Search{{Job: "tidy", Every: 2 * time.Second, Find: orphans, WhileHeld: true}},
		JobsWhileHeld: []cluster.Job{{Name: "breakglass", Run: s.run}, {Name: "breakglass-alarms", Run: s.watch}},
		Keep: func(open func(namespace string) bool) {
			if !open("") {
				s.Gate.Forget()
				s.matched.Clear()
			}
		},
	}
}

// orphans are the records of orders that have expired.
func orphans(v *state.View, _ time.Time) (found []string) {
	if v.Namespace() != "" {
		return nil
	}
	for _, prefix := range []string{pagesPrefix, cutoff.MarksPrefix, cutoff.ReadsPrefix} {
		for id := range engine.Names(v.Begin(false).Below(prefix), "", "") {
			if v.RevisionOf(ordersPrefix+strings.TrimSuffix(id, "/")) != 0 {
				continue
			}
			for path := range v.Scan(prefix+id, "") {
				found = append(found, path)
			}
		}
	}
	return found
}
