// Package readers keeps who has read which secret, and which version of it. Rotation asks it who
// has the new value, and people who uses a secret.
//
// A read costs next to nothing: its node notes the reader in memory, see seen.go. Now and then it
// hands what is new to the leader, who writes one record for each secret, see report.go. Consumers
// that say which version they use count by that alone, see routes.go. Reads that cannot be kept are
// recorded as gaps, see gaps.go.
//
// A program with an instance ID has its own record instead, see instance.go. When it stops, it
// moves to the records of its secrets, see archive.go. That record also has its part in a rollout,
// see program.go and rollout.go. Census and History combine both kinds.
package readers

import (
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/turn"
)

// Prefix is where the readers of a namespace are, by the prefix of the mount and the path of the
// secret's record in it.
const Prefix = "core/readers/"

const (
	// Most is how many readers of a secret are kept, besides its instances.
	Most = 100
	// Memory is how long a reader is kept after its last read, unless it may still run.
	Memory = 90 * 24 * time.Hour
	// again is how often a reader that keeps reading the same version costs a write.
	again = 15 * time.Minute
	// Lag is how much earlier than the last read Reader.Last can be. A node and the leader each
	// ignore repeated reads for up to again.
	Lag = 2 * again
)

// The kinds of readers.
const (
	Token       = "token"
	Certificate = "certificate"
	// Instance is a program that proves with each call who it is. Many share one identity, so its
	// address counts, too.
	Instance = "instance"
	// Person is who has logged in by a password or a browser, or may do everything.
	Person = "person"
)

// Reader is somebody who has read a secret.
type Reader struct {
	Kind string
	// ID is the accessor of a token, the serial number of a certificate, or the id of an identity
	// in audit records with an address behind it: ID@ADDRESS.
	ID, Name string
	// Last can be earlier than the last read of the same version; see Latest.
	First, Last time.Time
	// Version is the one that the reader uses: the one that it has confirmed, or else the newest
	// that it has read. It is 0 if the secret has no versions.
	Version uint32
	// Received are all versions that it got. For a secret without versions, see ReceivedSince.
	Received Versions
	State    State
	// Wrapped says that all of its reads were response-wrapped.
	Wrapped bool
	// Who has what the selectors of orders ask about. It is nil if a release recorded the reader.
	Who *peerv1.Author
	// Instance and Host are set for a program with an instance ID. While it runs, its Version is 0
	// until it confirms one.
	Instance, Host string
	// Unread says that the program has not opened a changed file, and may use an earlier value.
	Unread bool

	// The API shows these two. Everything else uses State.
	confirms, untracked bool
}

// HasConfirmed reports whether Version is the reader's own word.
func (r Reader) HasConfirmed() bool { return r.confirms }

// Latest is the latest time at which the reader may have read.
func (r Reader) Latest() time.Time {
	if r.Instance != "" && r.State != Stopped && r.State != Restarting {
		return r.Last.Add(readAgain + Lag)
	}
	return r.Last.Add(Lag)
}

// PersonOf names the person behind a reader as "team show" does. It returns nil for a machine.
func (s *Store) PersonOf(v *state.View, r Reader) *string {
	home, open := v.In(r.Who.GetNamespace())
	if !open || r.Who.GetEntityId() == "" {
		return nil
	}
	if name := s.NameOfPerson(home, r.Who.EntityId); name != "" {
		return &name
	}
	return nil
}

// Messages returns readers as the API lists them.
func (s *Store) Messages(v *state.View, all []Reader) (out []*conclavev1.Readers_Reader) {
	for _, r := range all {
		out = append(out, &conclavev1.Readers_Reader{
			Kind: r.Kind, Id: r.ID, Name: r.Name, First: timestamppb.New(r.First), Last: timestamppb.New(r.Last), Version: r.Version, Confirms: r.confirms,
			EntityId: r.Who.GetEntityId(), Wrapped: r.Wrapped, Instance: r.Instance, Host: r.Host, Untracked: r.untracked, Person: s.PersonOf(v, r),
		})
		if r.Unread {
			out[len(out)-1].Unread = new(true)
		}
	}
	return out
}

// Consumes reports whether the reader is a program that may be using the value.
func (r Reader) Consumes() bool { return r.Kind != Person && !r.Wrapped }

// Caller is the ID without the address of an instance.
func (r Reader) Caller() string { return callerOf(r.ID) }

// Store notes readers and keeps them. Make it with New.
type Store struct {
	// Dependents returns the variables that refer to the secret with a record. Core sets it.
	Dependents func(call *engine.Call, record string) (visible []*conclavev1.Dependent, hidden int, err error)
	// NewestBetween returns as possible the versions of a secret that were its newest at some time
	// in a period. Core sets it.
	NewestBetween func(v *state.View, m *mount.Mount, name string, from, until time.Time) Versions
	// NameOfPerson returns "" unless an entity is a person's. Core sets it.
	NameOfPerson func(v *state.View, entityID string) string

	host     domain.Host
	mounts   *mount.Router
	tokens   *token.Store
	log      *audit.Log
	full     func() bool
	seen     memory
	programs programCache
	rollouts state.Cache[state.Key, rolloutStamp, turn.Record]
	// writing makes the leader write one piece after the other.
	writing sync.Mutex
	// handing holds a value while this node hands over.
	handing  chan struct{}
	rejected prometheus.Counter
}

// New returns the store of a node, which writes the audit log. Full reports whether the disks have
// no room for more; nil means never.
func New(host domain.Host, mounts *mount.Router, tokens *token.Store, log *audit.Log, full func() bool) *Store {
	s := &Store{host: host, mounts: mounts, tokens: tokens, log: log, full: full, handing: make(chan struct{}, 1), rejected: newRejections()}
	s.seen.crowded = make(chan struct{}, 1)
	return s
}

var recordKinds = engine.Declare(engine.RestoreNever, Prefix+"*", gapsPath, InstancesPrefix+"*", LinksPrefix+"*")

// Domain is what the store does for core.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{
		Run:           s.Run,
		Records:       recordKinds,
		Sys:           engine.Administering(impact.Neutral, s.routes()...),
		Tidy:          []domain.Search{{Job: "readers", Every: time.Minute, Find: orphans, WhileHeld: true}},
		JobsWhileHeld: []cluster.Job{{Name: "instances", Run: s.archiveInstances}},
		Metrics:       s,
		Keep:          func(open func(string) bool) { s.seen.keep(open); s.programs.clear(); s.rollouts.Keep(open) },
		Answer:        s.answer,
	}
}

func export(v *state.View, x *peerv1.Reader, now time.Time, isReplaced bool) Reader {
	r := Reader{
		Kind: x.Kind, ID: x.Id, Name: x.Name, First: time.Unix(x.First, 0), Last: time.Unix(x.Last, 0),
		Version: x.Version, Received: decodeVersions(x.Received), Wrapped: x.Wrapped, Who: x.Who,
		Instance: x.Instance, Host: x.Host, Unread: x.Unread, confirms: x.Confirms,
	}
	if !isReplaced {
		r.State = StateOf(v, x, now)
	}
	r.untracked = x.Untracked || r.State == CutOff && x.Instance != ""
	return r
}

func sortByLast(all []Reader) {
	slices.SortStableFunc(all, func(a, b Reader) int { return b.Last.Compare(a.Last) })
}

// orphans finds the readers of secrets that are gone.
func orphans(v *state.View, now time.Time) (found []string) {
	for path := range v.Scan(Prefix, "") {
		secret := path[len(Prefix):]
		gone := v.RevisionOf(secret) == 0
		if gone && keepsReaders(secret) {
			r, err := load(v.Begin(false), secret, now)
			gone = err == nil && len(r.Readers) == 0
		}
		if gone {
			found = append(found, path)
		}
	}
	return append(found, orphanedLinks(v)...)
}
