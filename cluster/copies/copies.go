// Package copies decides which of several processes with the identity of one member is that member.
//
// A machine and a started copy of it would vote twice, and each would acknowledge entries that the
// other lacks. So a node talks to one process of each member at a time:
//
//  1. If the member has a recorded address, only the process that responds there is admitted.
//  2. A node that has not applied the member's join knows no address, and admits the process that
//     connected first. Rule 1 applies as soon as it has the record.
package copies

import (
	"cmp"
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
	// Dialed is set if this node opened the connection to Address. Otherwise that is only a claim.
	Dialed bool
	// Established reports whether the other end still has the connection.
	Established func() bool
	// Close must not block.
	Close func()
}

// Recorded returns the recorded address of a member, or "".
type Recorded func(member string) string

// Identify connects to an address, and returns the process of the member that responds there.
type Identify func(ctx context.Context, member, address string) (Process, error)

// Duplicate is a member of which two processes are running.
type Duplicate struct {
	Member string
	// Kept and Rejected are the addresses of the two processes, or their hosts.
	Kept, Rejected string
}

// Move is a member that claims a new address, while nothing responds at its recorded one.
type Move struct{ Member, From, To string }

// Registry has the connections of one node.
type Registry struct {
	recorded Recorded
	identify Identify

	mu      sync.Mutex
	members map[string]*member
}

type member struct {
	// current is the admitted process, and address is where it is.
	current Process
	address string
	// verifiedAt is the recorded address at which the current process has responded, or "".
	verifiedAt string
	open       map[*Connection]bool // all with the current process
	released   time.Time
	// rival is the process that was rejected last.
	rival rival
}

type rival struct {
	process         Process
	address, origin string
	first, last     time.Time
	// proven is set if the current process responded while the rival was connected.
	proven bool
	// vacant is the recorded address if nothing responded there at the last check.
	vacant string
}

const (
	identifyWithin = 2 * time.Second
	// rejectFor is how long a rejected process is rejected again without a new check.
	rejectFor = time.Second
	// reportFor outlasts the pauses between the attempts of a rejected process.
	reportFor = 15 * time.Second
	// unprovenFor outlasts a connection to a machine that has lost power. The node can return
	// while that connection seems to be established.
	unprovenFor = 15 * time.Second
)

// New returns a registry without connections.
func New(recorded Recorded, identify Identify) *Registry {
	return &Registry{recorded: recorded, identify: identify, members: map[string]*member{}}
}

// Admit registers a connection until Release, or rejects it. It closes the connections of a process
// that loses its place.
func (r *Registry) Admit(ctx context.Context, c *Connection) error {
	recorded := r.addressOf(c.Member)
	r.mu.Lock()
	defer r.mu.Unlock()
	m := r.member(c.Member)
	switch {
	case recorded == "":
		return m.admitFirst(c)
	case c.Dialed && c.Address == recorded:
		m.verify(c.Process, recorded)
	case m.isAt(c.Process, recorded):
	case c.Process == m.rival.process && time.Since(m.rival.last) < rejectFor:
		m.noteAddress(c)
		return m.rejection(c)
	default:
		responded := r.check(ctx, c.Member, m, recorded)
		if err := ctx.Err(); err != nil { // the check says nothing
			return err
		}
		if !m.isAt(c.Process, recorded) {
			m.reject(c, responded)
			if !responded {
				m.rival.vacant = recorded
			}
			return m.rejection(c)
		}
	}
	m.open[c] = true
	return nil
}

func (r *Registry) addressOf(id string) string {
	if inject.Off("recorded-address") {
		return ""
	}
	return r.recorded(id)
}

func (m *member) admitFirst(c *Connection) error {
	if c.Process != m.current && m.isConnected() {
		m.reject(c, false)
		return m.rejection(c)
	}
	m.replace(c.Process, c.Origin)
	m.address = cmp.Or(c.Address, m.address)
	m.open[c] = true
	return nil
}

func (m *member) rejection(c *Connection) error {
	if m.rival.vacant != "" {
		return fault.New(fault.Denied, "node %s does not respond at its recorded address %s", c.Member, m.rival.vacant)
	}
	return fault.New(fault.Denied, "node %s is already running elsewhere: one of the two has a copy of the other's data directory", c.Member)
}

// Review applies the recorded addresses that have changed since their members were admitted.
func (r *Registry) Review(ctx context.Context) {
	r.mu.Lock()
	ids := slices.Sorted(maps.Keys(r.members))
	r.mu.Unlock()
	for _, id := range ids {
		recorded := r.addressOf(id)
		r.mu.Lock()
		if m := r.members[id]; recorded != "" && recorded != m.verifiedAt && len(m.open) > 0 {
			r.check(ctx, id, m, recorded)
		}
		r.mu.Unlock()
	}
}

// IsAt reports whether the admitted process of a member has responded at an address.
func (r *Registry) IsAt(id, address string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.member(id).verifiedAt == address || inject.Off("recorded-address")
}

func (r *Registry) member(id string) *member {
	if r.members[id] == nil {
		r.members[id] = &member{open: map[*Connection]bool{}}
	}
	return r.members[id]
}

// check makes the process at the recorded address the current one, and reports whether one
// responds. Otherwise only a process that has responded there before keeps its connections. It
// releases the lock while it connects.
func (r *Registry) check(ctx context.Context, id string, m *member, recorded string) bool {
	soon, cancel := context.WithTimeout(ctx, identifyWithin)
	defer cancel()
	r.mu.Unlock()
	process, err := r.identify(soon, id, recorded)
	r.mu.Lock()
	switch {
	case err == nil:
		m.verify(process, recorded)
	case ctx.Err() == nil && m.verifiedAt != recorded:
		m.replace(Process{}, "")
	}
	return err == nil
}

func (m *member) isAt(process Process, recorded string) bool {
	return process == m.current && recorded == m.verifiedAt
}

func (m *member) verify(process Process, recorded string) {
	m.replace(process, recorded)
	m.address, m.verifiedAt = recorded, recorded
}

func (m *member) replace(process Process, address string) {
	if process == m.current {
		return
	}
	for c := range m.open {
		c.Close()
	}
	clear(m.open)
	m.current, m.address, m.verifiedAt = process, address, ""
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
		m.rival = rival{process: c.Process, origin: c.Origin, first: time.Now()}
	}
	m.noteAddress(c)
	m.rival.last, m.rival.vacant = time.Now(), ""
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
		if certain && m.rival.isRecent() && m.rival.vacant == "" {
			all = append(all, Duplicate{Member: id, Kept: m.address, Rejected: cmp.Or(m.rival.address, m.rival.origin)})
		}
	}
	return all
}

// Moves returns the members that have recently claimed a new address, in order.
func (r *Registry) Moves() (all []Move) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(r.members)) {
		v := r.members[id].rival
		isElsewhere := v.address != "" && v.address != v.vacant
		if v.vacant != "" && isElsewhere && v.isRecent() {
			all = append(all, Move{Member: id, From: v.vacant, To: v.address})
		}
	}
	return all
}

func (v rival) isRecent() bool { return time.Since(v.last) < reportFor }
