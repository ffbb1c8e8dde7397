// Package copies decides which of several processes with the identity of one member is that member.
//
// A machine and a started copy of it would vote twice, and each would acknowledge entries that the
// other lacks. So a node talks to one process of each member at a time:
//
//  1. The process that responds at the member's recorded address takes precedence.
//  2. If none responds there, the member may have moved, and the process that connected first stays.
package copies

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// Process is a unique ID that a process chooses when it starts.
type Process [16]byte

// Connection is an authenticated connection with a member, in either direction.
type Connection struct {
	Member  string
	Process Process
	// Address is where the process listens, if that is known. Otherwise Origin is the host that the
	// connection comes from.
	Address, Origin string
	// AtRecordedAddress is set if this node opened the connection to the member's recorded address.
	AtRecordedAddress bool
	// Established reports whether the other end still has the connection.
	Established func() bool
	// Close must not block.
	Close func()
}

// Identify connects to the recorded address of a member, and returns the process that responds.
type Identify func(ctx context.Context, member string) (p Process, address string, err error)

// Duplicate is a member of which two processes are running.
type Duplicate struct {
	Member string
	// Kept and Rejected are the addresses of the two processes, or their hosts.
	Kept, Rejected string
}

// Registry has the connections of one node.
type Registry struct {
	identify Identify

	mu      sync.Mutex
	members map[string]*member
}

type member struct {
	// current is the admitted process, and address is where it is.
	current  Process
	address  string
	open     map[*Connection]bool // all with the current process
	released time.Time
	// rival is the process that was rejected last.
	rival rival
}

type rival struct {
	process     Process
	address     string
	first, last time.Time
	// proven is set if the current process responded while the rival was connected.
	proven bool
}

const (
	identifyWithin = 2 * time.Second
	// rejectFor is how long a rejected process is rejected again without a new check.
	rejectFor = time.Second
	// reportFor outlasts the pauses between the attempts of a rejected process.
	reportFor = 15 * time.Second
	// unprovenFor outlasts a connection to a machine that has lost power. The node can return at
	// another address while that connection seems to be established.
	unprovenFor = 15 * time.Second
)

// New returns a registry without connections.
func New(identify Identify) *Registry {
	return &Registry{identify: identify, members: map[string]*member{}}
}

// Admit registers a connection until Release, or rejects it. It closes the connections of a process
// that loses its place.
func (r *Registry) Admit(ctx context.Context, c *Connection) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := r.member(c.Member)
	responded := false
	switch {
	case c.Process == m.current || inject.Off("recorded-address"):
	case c.AtRecordedAddress:
		m.replace(c.Process, c.Address)
	case c.Process == m.rival.process && time.Since(m.rival.last) < rejectFor:
		m.noteAddress(c)
		return errDuplicate(c)
	default:
		responded = r.checkRecordedAddress(ctx, c.Member, m)
		if err := ctx.Err(); err != nil { // the check says nothing
			return err
		}
	}
	if c.Process != m.current && (responded || m.isConnected()) {
		m.reject(c, responded)
		return errDuplicate(c)
	}
	m.replace(c.Process, c.Origin)
	if c.Address != "" {
		m.address = c.Address
	}
	m.open[c] = true
	return nil
}

func errDuplicate(c *Connection) error {
	return fault.New(fault.Denied, "node %s is already running elsewhere: one of the two has a copy of the other's data directory", c.Member)
}

func (r *Registry) member(id string) *member {
	if r.members[id] == nil {
		r.members[id] = &member{open: map[*Connection]bool{}}
	}
	return r.members[id]
}

// checkRecordedAddress makes the process at the recorded address the current one, and reports
// whether there is one. It releases the lock while it connects.
func (r *Registry) checkRecordedAddress(ctx context.Context, id string, m *member) bool {
	ctx, cancel := context.WithTimeout(ctx, identifyWithin)
	defer cancel()
	r.mu.Unlock()
	process, address, err := r.identify(ctx, id)
	r.mu.Lock()
	if err != nil {
		return false
	}
	m.replace(process, address)
	m.address = address
	return true
}

func (m *member) replace(process Process, address string) {
	if process == m.current {
		return
	}
	for c := range m.open {
		c.Close()
	}
	clear(m.open)
	m.current, m.address = process, address
	if m.rival.process == process {
		m.rival = rival{}
	}
}

func (m *member) isConnected() bool {
	for c := range m.open {
		if c.Established() {
			return true
		}
	}
	return false
}

func (m *member) reject(c *Connection, responded bool) {
	if m.rival.process != c.Process {
		m.rival = rival{process: c.Process, address: c.Origin, first: time.Now()}
	}
	m.noteAddress(c)
	m.rival.last = time.Now()
	// A process that has just been restarted leaves a closed connection.
	m.rival.proven = m.rival.proven || responded && c.Established()
}

func (m *member) noteAddress(c *Connection) {
	if c.Address != "" {
		m.rival.address = c.Address
	}
}

// Current returns the process of a member that is connected or has just been, or the zero value.
func (r *Registry) Current(member string) Process {
	r.mu.Lock()
	defer r.mu.Unlock()
	if m := r.members[member]; m != nil && (len(m.open) > 0 || time.Since(m.released) < reportFor) {
		return m.current
	}
	return Process{}
}

// Release forgets a connection that is closed.
func (r *Registry) Release(c *Connection) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if m := r.members[c.Member]; m != nil {
		delete(m.open, c)
		m.released = time.Now()
	}
}

// Duplicates returns the members of which a second process has connected recently, in order.
func (r *Registry) Duplicates() (all []Duplicate) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(r.members)) {
		m := r.members[id]
		certain := m.rival.proven || m.rival.last.Sub(m.rival.first) > unprovenFor
		if certain && time.Since(m.rival.last) < reportFor {
			all = append(all, Duplicate{Member: id, Kept: m.address, Rejected: m.rival.address})
		}
	}
	return all
}
