// Package auditsink keeps the audit sinks of a cluster, and runs them on each node.
//
// A sink of the API is a record for each version of its settings. A version that is replaced or
// removed stays for a day: every node, also one that was down meanwhile, delivers its log to it up
// to the event that says so. The record also keeps the alarm about the change raised. A sink of the
// node's configuration has no record, so the API cannot change it, and it runs while the node is
// sealed.
package auditsink

import (
	"slices"
	"strings"
	"sync"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/audit/sink"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
)

const (
	// prefix has a record for each version, by its ID.
	prefix = "core/audit-sinks/"
	// fence is written with every change, so that concurrent changes conflict.
	fence = "core/audit-sinks-fence"
	// retention is how long a version is kept after it was replaced or removed.
	retention = 24 * time.Hour
)

// ByConfiguration is the author in the audit events about a node's own sinks.
const ByConfiguration = "the node's configuration"

// Config is what the node's configuration says about sinks.
type Config struct {
	// Sinks are the node's own, by name.
	Sinks map[string]*sink.Settings
	// Directory holds the files and Unix sockets of the API's sinks. Empty allows none.
	Directory string
}

// Parts are what a Store is made of.
type Parts struct {
	Config
	Host    domain.Host
	Log     *audit.Log
	Version string
}

// Store has the routes of sinks, and delivers this node's log while Run runs.
type Store struct {
	Parts
	// mu guards the map. Only Run changes it.
	mu sync.Mutex
	// deliveries are by the ID of their cursor.
	deliveries map[string]*delivery
	// began is before the node's first request, and complained when a cursor last could not be
	// saved.
	began, complained time.Time
}

// New returns a store.
func New(p Parts) *Store {
	return &Store{Parts: p, deliveries: map[string]*delivery{}, began: time.Now()}
}

// Domain has the routes and records of sinks.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{
		Metrics: s,
		Run:     s.Run,
		Records: engine.Declare(engine.RestoreWithCluster, prefix+"*", fence),
		Sys:     engine.Administering(impact.Either, domain.ForOperators(slices.Concat(s.routes(), s.deviceRoutes())...)...),
		Tidy:    []domain.Search{{Job: "tidy", Every: 2 * time.Second, Find: expired, WhileHeld: true}},
		Answer:  s.answer,
	}
}

// version is a record and its ID.
type version struct {
	id string
	*peerv1.AuditSinkRecord
}

// versions returns all versions of all sinks.
func versions(tx *state.Tx) (all []version, err error) {
	tx.Guard(fence)
	for path := range tx.View.Scan(prefix, "") {
		r, err := state.Read(tx, path, new(peerv1.AuditSinkRecord))
		if err != nil {
			return nil, err
		}
		all = append(all, version{strings.TrimPrefix(path, prefix), r})
	}
	return all, nil
}

// current returns the version of a sink that is in use.
func current(all []version, name string) (version, bool) {
	i := slices.IndexFunc(all, func(v version) bool { return v.Name == name && v.Retired == 0 })
	if i < 0 {
		return version{}, false
	}
	return all[i], true
}

// expired finds the versions that were retired long enough ago. The index has the time, so that no
// record is opened.
func expired(v *state.View, now time.Time) (found []string) {
	for path, x := range v.Scan(prefix, "") {
		if at, err := time.Parse(time.RFC3339, x.Description); err == nil && state.VerifiedTime(v, now).Sub(at) > retention {
			found = append(found, path)
		}
	}
	return found
}

func (v version) save(tx *state.Tx) error {
	var index engine.Index
	if v.Retired != 0 {
		index.Description = time.Unix(v.Retired, 0).UTC().Format(time.RFC3339)
	}
	return state.WriteIndexed(tx, prefix+v.id, v.AuditSinkRecord, index)
}

// harmless are the settings whose change neither redirects nor withholds anything. If the change
// breaks the delivery, that raises an alarm of its own. Credentials are not among them: at the same
// address, they can select another tenant or index.
var harmless = []string{"description", "ca", "backfill"}

// weakened reports whether the receiver of a retired version may get less than before.
func (v version) weakened() bool {
	return v.Removed || slices.ContainsFunc(v.Changes, func(name string) bool { return !slices.Contains(harmless, name) })
}

func (v version) alarming() bool { return v.weakened() && !v.Acknowledged }

func (s *Store) scope() sink.Scope { return sink.Scope{Directory: s.Directory} }
