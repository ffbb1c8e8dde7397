// Package rotation gives secrets new values when that is due.
//
// An engine can put something off until a certain time, such as the next password of a database
// account: the leader has it done then, see due.go. Other secrets are rotated by the policies of
// their namespace. The leader finds out what they demand, see follow.go, and takes each rotation
// through its steps, see steps.go: it makes a new value, has it set and tried at the target, makes
// it the current one, and ends the former value once everybody has the new one.
package rotation

import (
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/credential/intent"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/webhook"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/queue"
	"github.com/conclave-secrets/conclave/lifecycle/servers"
)

// Store rotates secrets. Make it with New.
type Store struct {
	// These must be set before the first request.
	Variables *variables.Store
	Tokens    *token.Store
	Feed      *state.Feed
	Servers   *servers.Store
	Snapshots intent.Archives
	// CheckExtraction fails if moving a variable from a config to a target widens access.
	CheckExtraction func(v *state.View, now time.Time, config, target string) error

	host      domain.Host
	mounts    *mount.Router
	inventory *inventory.Store
	intents   *intent.Store
	webhooks  *webhook.Store
	readers   *readers.Store
	// rotators has the queue of each webhook that rotates secrets, by namespace and name.
	rotators queue.Queues[state.Key]

	// mu guards counts: how many secrets under a policy have each note, as the leader has found
	// last.
	mu     sync.Mutex
	counts map[string]int
}

// New returns a store.
func New(host domain.Host, mounts *mount.Router, inventory *inventory.Store, intents *intent.Store, webhooks *webhook.Store, readers *readers.Store) *Store {
	intents.Withdrawn, inventory.Policies = withdrawn, loadPolicySet
	return &Store{host: host, mounts: mounts, inventory: inventory, intents: intents, webhooks: webhooks, readers: readers}
}

var recordKinds = append(engine.Declare(engine.RestoreWithCluster, policiesPrefix+"*", termsPrefix+"*", statesPrefix+"*", plansPrefix+"*"),
	engine.Kind{Pattern: schedulesPrefix + "*", Restore: engine.RestoreWithCluster, Promotion: engine.Replicated, Adapt: uncheckRestored})

// Domain has the routes of rotation and the leader's jobs.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{
		Metrics: s,
		Records: recordKinds,
		Sys:     engine.Administering(impact.Neutral, append(s.routes(), s.workerRoutes()...)...),
		Tidy: []domain.Search{
			{Job: "tidy", Every: 2 * time.Second, Find: s.inventory.Orphans(statesPrefix), WhileHeld: true},
			{Job: "tidy", Every: 2 * time.Second, Find: s.inventory.Orphans(schedulesPrefix), WhileHeld: true},
		},
		Jobs: []cluster.Job{
			{Name: "rotations", Run: s.run},
			{Name: "rotation-policies", Run: s.follow},
			{Name: "rotation-steps", Run: s.proceed},
		},
		JobsWhileHeld: []cluster.Job{{Name: "mounts", Run: s.watchMounts}},
		Keep: func(open func(namespace string) bool) {
			if !open("") {
				s.disconnect()
			}
		},
	}
}
