// Package usage counts how often each version of a key is used, without a write for each request.
//
// A node adds up what routes pass to engine.Call.Count. Periodically, and when a route asks for it,
// the node reports its sums to the leader, where the engine stores them.
package usage

import (
	"maps"
	"sync"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/engine"
)

// maxCallers is how many pairs of caller and operation a node keeps for a version between two
// reports. Further callers are counted without their names.
const maxCallers = 32

// maxOperations bounds those pairs if operations are client addresses. Further ones become "".
const maxOperations = 2000

// Store has the sums of a node. Make it with New.
type Store struct {
	host   domain.Host
	mounts *mount.Router
	// reporting holds a value while this node reports.
	reporting chan struct{}
	// storing makes the leader store one report after the other, because they conflict.
	storing sync.Mutex

	mu      sync.Mutex
	tallies map[version]*tally
}

type version struct {
	namespace, mount, subject string
	number                    uint32
}

type caller struct{ operation, name, id string }

type sum struct {
	count uint64
	last  int64
}

type tally struct {
	total   uint64
	callers map[caller]sum
}

// New returns an empty store.
func New(host domain.Host, mounts *mount.Router) *Store {
	return &Store{host: host, mounts: mounts, reporting: make(chan struct{}, 1), tallies: map[version]*tally{}}
}

// Domain responds to other nodes, and drops the sums of sealed namespaces.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{Run: s.Run, Answer: s.answer, Keep: func(open func(string) bool) {
		s.mu.Lock()
		defer s.mu.Unlock()
		maps.DeleteFunc(s.tallies, func(v version, _ *tally) bool { return !open(v.namespace) })
	}}
}

// Add counts the uses of a successful operation.
func (s *Store) Add(target *mount.Target, who *access.Caller, now time.Time, uses []engine.Use) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range uses {
		u := &uses[i]
		v := version{target.Namespace, target.Mount.Prefix, u.Subject, u.Version}
		t := s.tallies[v]
		if t == nil {
			t = &tally{callers: map[caller]sum{}}
			s.tallies[v] = t
		}
		c := caller{operation: u.Operation}
		if who != nil {
			c.name, c.id = who.Name, who.ID
		}
		if _, known := t.callers[c]; !known && len(t.callers) >= maxCallers {
			c.name, c.id = "", ""
		}
		if _, known := t.callers[c]; !known && len(t.callers) >= maxOperations {
			c.operation = ""
		}
		t.total += u.Count
		t.callers[c] = sum{t.callers[c].count + u.Count, now.Unix()}
	}
}

// unreported returns the sums. They stay until subtract, so that Meter.Unreported covers a report
// that is in progress.
func (s *Store) unreported() (all []*peerv1.UsageReport_Version) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for v, t := range s.tallies {
		one := &peerv1.UsageReport_Version{Namespace: v.namespace, Mount: v.mount, Subject: v.subject, Version: v.number}
		for c, n := range t.callers {
			one.Uses = append(one.Uses, &peerv1.UsageSum{Operation: c.operation, Caller: c.name, CallerId: c.id, Count: n.count, Last: n.last})
		}
		all = append(all, one)
	}
	return all
}

func (s *Store) subtract(reported []*peerv1.UsageReport_Version) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, one := range reported {
		v := version{one.Namespace, one.Mount, one.Subject, one.Version}
		t := s.tallies[v]
		if t == nil { // its namespace was sealed
			continue
		}
		for _, u := range one.Uses {
			c := caller{u.Operation, u.Caller, u.CallerId}
			n := t.callers[c]
			t.total -= min(n.count, u.Count)
			if t.callers[c] = (sum{n.count - u.Count, n.last}); n.count <= u.Count {
				delete(t.callers, c)
			}
		}
		if t.total == 0 {
			delete(s.tallies, v)
		}
	}
}

// Meter returns the meter of the mount with a prefix.
func (s *Store) Meter(namespace, mount string) engine.Meter { return &meter{s, namespace, mount} }

type meter struct {
	*Store
	namespace, mount string
}

func (m *meter) Unreported(subject string, number uint32) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if t := m.tallies[version{m.namespace, m.mount, subject, number}]; t != nil {
		return t.total
	}
	return 0
}
