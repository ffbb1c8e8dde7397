// Package findings stores the secrets that scanners found, and compares them with the credentials
// of their namespace.
//
// The answer to "is this value stored?" would be a password oracle, so the package separates the
// question from the answer. A report is only queued: its route reads no finding and no secret. The
// leader files it and compares its fingerprints with the store. Whatever depends on the result is
// shown only to callers who may read the matching secret or have sudo on sys/findings.
package findings

import (
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

const (
	keysPath      = "core/findings/keys"
	sourcesPrefix = "core/findings/sources/"
	reportsPrefix = "core/findings/reports/"
	quotaPrefix   = "core/findings/quota/"
	findingPrefix = "core/" + entryPrefix
	// changedPath is written with every finding and source, so that an idle leader reads neither.
	changedPath = "core/findings/changed"

	// entryPrefix begins the name of a finding in the inventory, and its path below sys/.
	entryPrefix = "findings/id/"
)

// The states of a finding.
const (
	stateOpen      = "open" // not compared, or the caller may not know the result
	stateLive      = "live"
	stateOutdated  = "outdated"
	stateUnmanaged = "unmanaged"
	stateAccepted  = "accepted"
	stateGone      = "gone"
)

var states = []string{stateOpen, stateLive, stateOutdated, stateUnmanaged, stateAccepted, stateGone}

// retention is how long a finding is kept after it is gone, if its leak is closed.
const retention = 30 * 24 * time.Hour

// Parts are the domains that a Store uses.
type Parts struct {
	Guard      *guard.Guard
	Host       domain.Host
	Mounts     *mount.Router
	Identities *identity.Store
	Tokens     *token.Store
	Inventory  *inventory.Store
	Rotations  *rotation.Store
	// LeastTerm returns the oldest key term that no rekey has retired.
	LeastTerm func(*state.View) (uint32, error)
}

// Store keeps the findings. Make it with New.
type Store struct {
	Parts

	// mu guards the counts, which the leader's job keeps for the metrics.
	mu      sync.Mutex
	counts  map[count]int
	leaking int
}

// New returns a store.
func New(p Parts) *Store { return &Store{Parts: p} }

// Domain returns the routes, the job and the inventory entries.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{
		Metrics: s,
		Records: slices.Concat(
			engine.Declare(engine.RestoreWithCluster, keysPath, changedPath, sourcesPrefix+"*", reportsPrefix+"*", findingPrefix+"*"),
			engine.Declare(engine.RestoreNever, quotaPrefix+"*"),
		),
		Sys:  engine.Administering(impact.Neutral, s.routes()...),
		Jobs: []cluster.Job{{Name: "findings", Run: s.run}},
		Credentials: &engine.Credentials{
			Kinds: []string{"finding"},
			Scan:  engine.NamesBelow(entryPrefix), Get: inventoryEntry,
			Describes: func(name string) engine.Permission { return engine.Permission{Verb: engine.Read, Path: name} },
			Drill:     engine.Drill{None: "a finding is a copy outside the cluster; the drill covers the credential that it matches"},
		},
	}
}

// inventoryEntry says nothing about the place or the matches, because more callers see it.
func inventoryEntry(call *engine.Call) (*engine.Entry, error) {
	id, ok := strings.CutPrefix(call.Path, entryPrefix)
	if !ok {
		return nil, nil
	}
	f, source, err := loadWithSource(state.Whole(call.Tx), id)
	if f == nil || f.Removed != 0 {
		return nil, err
	}
	class, err := engine.ClassNamed(f.Class)
	return &engine.Entry{
		Kind: "finding", Labels: engine.Labels{Class: class, Owner: ownerLabel(source)}, Made: time.Unix(f.FirstSeen, 0), Identity: []byte(id),
	}, err
}

type match = peerv1.FindingRecord_Match

// finding is a record with its ID.
type finding struct {
	id string
	*peerv1.FindingRecord
}

// load returns nil if there is no such finding.
func load(tx *state.Tx, id string) (*finding, error) {
	r, err := state.Read(tx, findingPrefix+id, new(peerv1.FindingRecord))
	if err != nil || r.Source == "" {
		return nil, err
	}
	return &finding{id, r}, nil
}

// loadWithSource also returns nil for a finding whose source was deleted.
func loadWithSource(tx *state.Tx, id string) (*finding, *peerv1.FindingSourceRecord, error) {
	f, err := load(tx, id)
	if f == nil {
		return nil, nil, err
	}
	source, err := loadSource(tx, f.Source)
	if err != nil || source.Id != f.SourceId {
		return nil, nil, err
	}
	return f, source, nil
}

// ids yields the IDs after the given one, with the ID of each finding's source.
func ids(v *state.View, after string) iter.Seq2[string, string] {
	return func(yield func(string, string) bool) {
		for path, x := range v.Scan(findingPrefix, findingPrefix+after) {
			if !yield(path[len(findingPrefix):], x.Owner) {
				return
			}
		}
	}
}

func isLive(m *match) bool { return m.Live }

func (f *finding) accepted(now time.Time) bool {
	return f.Acceptance.GetApprovedBy() != "" && f.Acceptance.Expires.AsTime().After(now)
}

// state returns the state for someone who knows all matches.
func (f *finding) state(now time.Time) string {
	known := f.Matches
	if f.MoreMatches {
		known = []*match{{Live: true}}
	}
	if state := f.stateWith(known, now); state != stateOpen || !f.Compared || len(f.Fingerprint) == 0 {
		return state
	}
	return stateUnmanaged
}

// stateWith returns the state for someone who knows only some matches. A live value stays live even
// if it was removed from its place, because any earlier reader still has it.
func (f *finding) stateWith(known []*match, now time.Time) string {
	live := slices.ContainsFunc(known, isLive)
	switch {
	case live && f.accepted(now) && f.AcceptedLive:
		return stateAccepted
	case live:
		return stateLive
	case f.Removed != 0:
		return stateGone
	case f.accepted(now):
		return stateAccepted
	case len(known) > 0:
		return stateOutdated
	}
	return stateOpen
}

// change is a transaction on findings.
type change struct {
	*Store
	tx  *state.Tx
	now time.Time
	// stated is loaded for the first finding that is past its retention.
	stated *closures
}

// save buffers a finding, and an event if its state changed. The first event waits for the
// comparison.
func (c *change) save(f *finding) error { return c.saveMoved(f, false) }

// saveMoved also raises an event if the copy was removed or has returned, even if the finding stays
// live. Otherwise the number of events and audit records, which metrics show, would tell a reporter
// how many guesses were right.
func (c *change) saveMoved(f *finding, moved bool) error {
	if now := f.state(c.now); f.Compared && (moved || now != f.Announced) {
		event := "finding.changed"
		if f.Announced == "" {
			event = "finding.created"
		}
		f.Announced = now
		c.tx.Audit("findings/state", audit.Field{Name: "finding", Value: f.id}, audit.Field{Name: "class", Value: f.Class}, audit.Field{Name: "state", Value: now})
		if err := c.Host.Raise(c.tx, c.now, event, map[string]any{"finding": f.id, "class": f.Class, "state": now}); err != nil {
			return err
		}
	}
	if f.MoreMatches || slices.ContainsFunc(f.Matches, isLive) {
		f.voidStatement()
	}
	touch(c.tx)
	index := engine.Index{Owner: f.SourceId}
	if f.Closure.GetAllPlaces() {
		index.Description = closesAll
	}
	return state.WriteIndexed(c.tx, findingPrefix+f.id, f.FindingRecord, index)
}

func touch(tx *state.Tx) { tx.Put(changedPath, new(engine.Record)) }
