package member

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// restartGrantTTL is how long a grant lasts when its node does not come back.
const restartGrantTTL = 5 * time.Minute

// maxRestartLag is how many entries a node may lack and still count as caught up: under load there
// are always some on their way.
const maxRestartLag = 1024

// Restarts lets the nodes of a cluster restart one at a time. Make it with NewRestarts.
//
// A node that restarts forgets the keys and gets them back from the others. If all did so at once,
// nobody would have them. So a node asks the leader first, and the leader grants one restart after
// the other. The grant is a record of the state, which a new leader has too.
type Restarts struct {
	host domain.Host
	cfg  RestartConfig
	boot string
}

// RestartConfig connects Restarts to the seal and to the other nodes.
type RestartConfig struct {
	Sealed func() bool
	Peers  RestartPeers
}

// RestartPeers carries requests to the leader.
type RestartPeers interface {
	Restart(ctx context.Context, server string, in *peerv1.RestartRequest) (*peerv1.RestartResponse, error)
}

// NewRestarts returns a store for the life of this process.
func NewRestarts(host domain.Host, cfg RestartConfig) *Restarts {
	return &Restarts{host: host, cfg: cfg, boot: state.NewID()}
}

// Request asks whether this node may restart now. If it leads, another node does so before it
// returns.
func (s *Restarts) Request(ctx context.Context) error {
	sealed := s.cfg.Sealed()
	if err := s.ask(ctx, &peerv1.RestartRequest{Boot: s.boot, Sealed: sealed}); err != nil {
		return err
	}
	if sealed || !s.host.Node().IsLeader() {
		return nil
	}
	_, err := s.host.Node().Transfer(ctx, "")
	if err == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second) // who asked may have given up
	defer cancel()
	return errors.Join(err, s.ask(ctx, &peerv1.RestartRequest{Done: true}))
}

// ask asks the leader, which may be this node.
func (s *Restarts) ask(ctx context.Context, in *peerv1.RestartRequest) error {
	leader := s.host.Node().Leader()
	switch leader {
	case "":
		return fault.New(fault.Unavailable, "the cluster has no leader, so too many nodes are already down; start them first")
	case s.host.Self():
		_, err := s.Answer(ctx, leader, in)
		return err
	}
	_, err := s.cfg.Peers.Restart(ctx, leader, in)
	return err
}

// Answer answers a member, as long as this node leads.
func (s *Restarts) Answer(ctx context.Context, server string, in *peerv1.RestartRequest) (*peerv1.RestartResponse, error) {
	at, now, err := s.host.Node().View(ctx)
	if err != nil {
		return nil, err
	}
	if !s.host.Node().IsLeader() {
		return nil, domain.ErrMoved
	}
	record, last := granted(at)
	out, next := new(peerv1.RestartResponse), (*peerv1.RestartGrant)(nil)
	switch age := now.Sub(time.UnixMilli(last.UnixMilli)).Abs(); { // operators may set the time back
	case in.Done:
		if last.Server != server {
			return out, nil
		}
	case All(at)[last.Server] != nil && last.Server != server && age < restartGrantTTL: // a removed node never returns
		return nil, fault.New(fault.Unavailable, "%s is restarting; another node can restart when it is back in service, or in %v", NodeID(last.Server), (restartGrantTTL - age).Round(time.Second))
	case in.Sealed, isOutdated(s.host, server):
		return out, nil // it has no keys that the cluster could use
	default:
		if err := hindrance(s.host.Node().Servers(), server); err != nil {
			return nil, err
		}
		next = &peerv1.RestartGrant{Server: server, Boot: in.Boot, UnixMilli: now.UnixMilli()}
	}
	return out, s.write(ctx, server, record.Revision, next)
}

// granted returns the newest grant, which may have expired, and its record.
func granted(at *fsm.State) (fsm.Record, *peerv1.RestartGrant) {
	record, _ := at.Get(fsm.Open(state.OpenRestart))
	grant := new(peerv1.RestartGrant)
	if proto.Unmarshal(record.Value, grant) != nil {
		grant = new(peerv1.RestartGrant)
	}
	return record, grant
}

// write replaces the grant, or ends it when next is nil.
func (s *Restarts) write(ctx context.Context, server string, revision uint64, next *peerv1.RestartGrant) (err error) {
	what, value := "restart/done", []byte(nil)
	if next != nil {
		what = "restart/granted"
		if value, err = proto.Marshal(next); err != nil {
			return err
		}
	}
	err = domain.SwapOpen(ctx, s.host, state.OpenRestart, revision, value)
	if err == domain.ErrConflict {
		err = fault.New(fault.Unavailable, "another node requested a restart at the same time; try again")
	}
	if err != nil {
		return err
	}
	return s.host.Note(what, audit.Field{Name: "node", Value: NodeID(server)})
}

// hindrance tells why a member must not restart now, as the leader sees the others.
func hindrance(servers []cluster.Server, server string) error {
	var newest uint64
	for _, other := range servers {
		newest = max(newest, other.Index)
	}
	voters := 0
	for _, other := range servers {
		if other.ID == server || !other.Voter {
			continue
		}
		voters++
		if !other.Ready || other.Unavailable {
			return fault.New(fault.Unavailable, "%s is down, sealed or starting; it must be in service before another node restarts", NodeID(other.ID))
		}
		if other.Index+maxRestartLag < newest {
			return fault.New(fault.Unavailable, "%s must catch up before another node restarts", NodeID(other.ID))
		}
	}
	if voters == 0 {
		return fault.New(fault.Precondition, "no other node could unseal this node after a restart: have the key shares ready, restart it manually, and run 'conclave operator unseal'")
	}
	return nil
}

// End ends the grant by which this node has restarted. Call it once the node serves again.
func (s *Restarts) End(ctx context.Context) error {
	for {
		_, grant := granted(s.host.State())
		if grant.Server != s.host.Self() || grant.Boot == s.boot {
			return nil
		}
		if err := s.ask(ctx, &peerv1.RestartRequest{Boot: s.boot, Done: true}); err != nil {
			s.host.Logger().Warn("the leader has not been notified yet that this node restarted", "reason", fault.Detail(err))
		}
		if !sleep.For(ctx, time.Second) {
			return nil
		}
	}
}
