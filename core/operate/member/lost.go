package member

import (
	"slices"
	"sync"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// RemoveLost is Remove for a member that has stopped responding to this leader.
func (s *Store) RemoveLost(tx *state.Tx, m *peerv1.MemberRecord) error {
	if err := s.checkLost(m); err != nil {
		return err
	}
	return s.Remove(tx, m.Id)
}

// ReplaceLost is RemoveLost and Add of a node with the same ID.
func (s *Store) ReplaceLost(tx *state.Tx, m *peerv1.MemberRecord, in *conclavev1.JoinRequest, now time.Time) (*conclavev1.JoinResponse, error) {
	if err := s.checkLost(m); err != nil {
		return nil, err
	}
	if err := s.dismiss(tx, m); err != nil {
		return nil, err
	}
	return s.Add(tx, in, now)
}

func (s *Store) checkLost(m *peerv1.MemberRecord) error {
	if !s.host.Node().IsLeader() || s.silence(ServerOf(m)) < silent {
		return fault.New(fault.Unavailable, "the member %s is still running, or has only just stopped; try again", m.Id)
	}
	return nil
}

// silence returns how long a member has not responded.
func (s *Store) silence(server string) time.Duration {
	servers := s.host.Node().Servers()
	i := slices.IndexFunc(servers, func(x cluster.Server) bool { return x.ID == server })
	switch {
	case i >= 0 && servers[i].Leader:
		return 0
	case i >= 0 && servers[i].Seen >= 0:
		s.unheard.forget(server)
		return servers[i].Seen
	}
	return s.unheard.since(server, s.host.Node().Now())
}

// unheard times the members that this leader has never heard from. A new leader has heard from
// none, so their silence counts from the first time that somebody asks.
type unheard struct {
	mu    sync.Mutex
	asked map[string]struct{ first, last time.Time }
}

// unheardExpiry discards what an earlier term has left.
const unheardExpiry = time.Minute

func (u *unheard) since(server string, now time.Time) time.Duration {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.asked == nil {
		u.asked = map[string]struct{ first, last time.Time }{}
	}
	for other, times := range u.asked {
		if now.Sub(times.last).Abs() > unheardExpiry {
			delete(u.asked, other)
		}
	}
	times, known := u.asked[server]
	if times.last = now; !known {
		times.first = now
	}
	u.asked[server] = times
	return now.Sub(times.first)
}

func (u *unheard) forget(server string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.asked, server)
}
