// Package secretsync keeps copies of KV secrets current in other stores.
//
// Nothing is queued in the state. The leader compares each secret with the records of its copies
// (tasks.go), reads the store where they differ (decide.go), and commits a claim before it changes
// anything there (deliver.go). See docs/internals/design/secrets.md#sync.
package secretsync

import (
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/queue"
)

// Parts are what a Store uses.
type Parts struct {
	Host   domain.Host
	Mounts *mount.Router
	Tokens *token.Store
	Guard  *guard.Guard
	Feed   *state.Feed
	// TokenFiles are those of the node's configuration, by name.
	TokenFiles map[string]TokenFile
}

// Store has the syncs and runs them. Create it with New.
type Store struct {
	Parts
	// queues has one target for each generation of a sync.
	queues queue.Queues[string]
	// renewals has the current record of a certificate, by the record that it renews.
	renewals state.Cache[state.Key, struct{}, string]

	writes, failures, behind atomic.Int64
}

// New returns a store.
func New(parts Parts) *Store { return &Store{Parts: parts} }

// Domain has the routes of syncs and copies, and the leader's job.
func (s *Store) Domain() domain.Domain {
	syncs := engine.Kind{Pattern: copies.SyncsPrefix + "*", Restore: engine.RestoreWithCluster, Promotion: engine.Replicated, Adapt: pauseRestored}
	return domain.Domain{
		Metrics:     s,
		Records:     append(engine.Declare(engine.RestoreWithCluster, copies.Prefix+"*", namesPrefix+"*", takeOversPrefix+"*"), syncs),
		Sys:         engine.Administering(impact.Either, append(s.routes(), s.copyRoutes()...)...),
		Credentials: s.credentials(),
		Tidy:        []domain.Search{{Job: "readers", Every: time.Minute, Find: copies.Orphans, WhileHeld: true}},
		Jobs:        []cluster.Job{{Name: "sync", Run: s.run}},
		Keep:        s.renewals.Keep,
	}
}

// pauseRestored keeps a restored cluster from writing to the stores of the original one.
func pauseRestored(saved, _ *engine.Record) (*engine.Record, error) {
	r := new(peerv1.SyncRecord)
	if err := proto.Unmarshal(saved.Value, r); err != nil {
		return nil, err
	}
	r.Paused, r.Checked, r.Repair, r.Removal = "the sync was paused by a restore", 0, false, nil
	value, err := proto.Marshal(r)
	return &engine.Record{Index: engine.Index{Description: haltOf(r)}, Value: value}, err
}

// Sync is a stored sync.
type Sync struct {
	Name string
	*peerv1.SyncRecord
	// consent is loaded once for a worker or request. While previewing, it extends to all
	// originals.
	consent    consent
	previewing bool
}

var errNone = fault.New(fault.NotFound, "there is no such sync; see 'conclave sync show'")

func load(tx *state.Tx, name string) (Sync, error) {
	r, err := state.Read(tx, copies.SyncsPrefix+name, new(peerv1.SyncRecord))
	if err == nil && r.Settings == nil {
		err = errNone
	}
	return Sync{Name: name, SyncRecord: r}, err
}

func (y Sync) save(tx *state.Tx) error {
	return state.WriteIndexed(tx, copies.SyncsPrefix+y.Name, y.SyncRecord, engine.Index{Description: haltOf(y.SyncRecord)})
}

// restart is save for a change after which the former worker must not claim anything.
func (y Sync) restart(tx *state.Tx) error {
	y.Generation = state.NewID()
	return y.save(tx)
}

// haltOf says why a sync sends no values, whatever its author may do.
func haltOf(r *peerv1.SyncRecord) string {
	switch {
	case r.Removal != nil:
		return "the sync is being removed"
	case r.SuspendedBy != "":
		return "the break-glass order " + r.SuspendedBy + " suspended the sync; review its destination, and run 'conclave sync create' again"
	}
	return r.Paused
}

// All returns the syncs of a namespace.
func All(v *state.View) (all []Sync, err error) {
	for path := range v.Scan(copies.SyncsPrefix, "") {
		y, err := load(v.Begin(false), strings.TrimPrefix(path, copies.SyncsPrefix))
		if err != nil {
			return nil, err
		}
		all = append(all, y)
	}
	return all, nil
}

// Suspend stops a sync until its settings are written again. It does nothing if the sync is gone.
func Suspend(tx *state.Tx, name, order string) error {
	y, err := load(tx, name)
	if err == errNone {
		return nil
	}
	if err != nil {
		return err
	}
	y.SuspendedBy, y.Removal = order, nil
	return y.restart(tx)
}
