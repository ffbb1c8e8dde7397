package core_test

import (
	"context"
	"errors"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

// Forward implements core.Peers.
func (n *alone) Forward(ctx context.Context, _ string, message *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
	if n.forwarded != nil {
		return n.forwarded(ctx, message)
	}
	if n.succeed != nil {
		n.succeed()
		return nil, fault.New(fault.Unavailable, "connection refused")
	}
	if n.stepDown != nil {
		n.stepDown()
		select {
		case <-ctx.Done():
			return nil, fault.New(fault.Unknown, "the connection broke")
		case <-time.After(100 * time.Millisecond): // long enough to hear of the new leader
			return nil, fault.New(fault.Precondition, "answered")
		}
	}
	n.hung <- struct{}{}
	<-ctx.Done()
	return nil, ctx.Err()
}

// Handover implements core.Peers.
func (n *alone) Handover(ctx context.Context, _ string, _ *peerv1.HandoverRequest) (*peerv1.HandoverResponse, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// Restart implements core.Peers.
func (n *alone) Restart(context.Context, string, *peerv1.RestartRequest) (*peerv1.RestartResponse, error) {
	return nil, fault.New(fault.Unavailable, "there is no other node")
}

// A client whose own patience is short got an error when the leader died, although its call had
// reached nobody.
func TestWritesWaitForTheNextLeader(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.node.hung = make(chan struct{}, 1)
	s.node.succeed = func() { s.node.hung = nil }
	if _, err := s.do(s.request(engine.Write, "secret/data/app", put("app", "v"))); err != nil {
		t.Error(err)
	}
}

// A new leader does not serve at once, and members may know of it before. Writes at both failed, or
// were judged too early.
func TestWritesWaitUntilTheLeaderServes(t *testing.T) {
	t.Parallel()
	write := func(s *stage) error {
		_, err := s.do(s.request(engine.Write, "secret/data/app", put("app", "v")))
		return err
	}
	t.Run("at the leader", func(t *testing.T) {
		s := setUp(t).unseal()
		s.node.elected = true
		s.node.forwarded = func(context.Context, *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
			return nil, errors.New("the node asks itself")
		}
		if err := write(s); err != nil || s.node.elected {
			t.Errorf("a write: %v; it has waited: %v", err, !s.node.elected)
		}
	})
	t.Run("at a follower", func(t *testing.T) {
		s := setUp(t).unseal()
		s.node.hung = make(chan struct{}, 1)
		s.node.forwarded = func(ctx context.Context, message *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
			s.node.hung, s.node.elected = nil, true // this is the other node now
			return s.core.Forwarded(ctx, message)
		}
		if err := write(s); err != nil || s.node.elected {
			t.Errorf("a write: %v; it has waited: %v", err, !s.node.elected)
		}
	})
}

// A write failed when its leader handed over before the commit, although it had no effect and the
// next leader was there at once.
func TestWritesAreMadeAgainByTheNextLeader(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.node.down = fault.New(fault.Unavailable, "the leader hands over")
	s.node.view = func() { s.node.hung = make(chan struct{}, 1) } // from now on another node leads
	s.node.forwarded = func(ctx context.Context, message *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
		s.node.hung, s.node.down = nil, nil // this is the other node now
		return s.core.Forwarded(ctx, message)
	}
	if _, err := s.do(s.request(engine.Write, "secret/data/app", put("app", "v"))); err != nil {
		t.Error(err)
	}
}

// A write was judged while its node led, and committed after the node had lost the lead and won it
// again. By then the caller's time was over.
func TestWritesAreJudgedInTheTermThatCommitsThem(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	by := s.by(s.token(&conclavev1.CreateTokenRequest{Policies: []string{"root"}, TtlSeconds: 60}).Token)
	s.node.before = func() {
		s.node.clock = s.node.clock.Add(time.Hour)
		if _, err := s.node.Propose(t.Context(), fsm.BeginTerm(2)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := by.do(by.request(engine.Write, "secret/data/app", put("app", "v"))); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("the write of a token that has expired: %v", err)
	}
}

// A node forgets its keys after the last call that uses them. It waited for calls that a hung
// leader would never answer.
func TestSealingWaitsForNoHungLeader(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.node.hung = make(chan struct{}, 1)
	answered := make(chan error, 1)
	go func() {
		_, err := s.do(s.request(engine.Write, "secret/data/app", put("app", "v")))
		answered <- err
	}()
	<-s.node.hung
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	sealed := make(chan error, 1)
	go func() { sealed <- s.core.Run(ended) }() // seals at its end
	select {
	case err := <-sealed:
		if err != nil || !s.core.Sealed() {
			t.Errorf("the node is not sealed: %v", err)
		}
	case <-time.After(20 * time.Second):
		t.Fatal("the node waits for its leader")
	}
	if err := <-answered; err == nil {
		t.Error("the call that was ended has succeeded")
	}
}

// A follower applied the entry of a seal request before the leader's response arrived, and canceled
// that very request.
func TestSealingWaitsForTheLeadersResponse(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.node.hung = make(chan struct{}, 1)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	sealed := make(chan error, 1)
	s.node.forwarded = func(ctx context.Context, _ *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
		go func() { sealed <- s.core.Run(ended) }() // seals at its end
		testwait.Eventually(t, func() error {
			if !s.core.Sealed() {
				return errors.New("the node is not sealed")
			}
			return nil
		})
		select {
		case <-ctx.Done():
			return nil, fault.New(fault.Unknown, "the connection broke")
		case <-time.After(100 * time.Millisecond):
			return nil, fault.New(fault.Precondition, "the leader's response")
		}
	}
	if _, err := s.do(s.request(engine.Write, "sys/seal", &conclavev1.SealRequest{})); !fault.Is(err, fault.Precondition) {
		t.Errorf("got %v, want the leader's response", err)
	}
	if err := <-sealed; err != nil {
		t.Error(err)
	}
}

// Who tells a leader to step down hears its answer, and not that there is another leader now. Other
// calls to a leader end with its leadership.
func TestSteppingDownIsAnswered(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.node.hung = make(chan struct{}, 1)
	s.node.stepDown = func() { s.core.Replaced("n2.2") }
	if _, err := s.do(s.request(engine.Write, "sys/leader", new(conclavev1.TransferLeadershipRequest))); !fault.Is(err, fault.Precondition) {
		t.Error(err)
	}
}

func (n *alone) NextKey(context.Context, string, *peerv1.NextKeyRequest) (*peerv1.NextKeyResponse, error) {
	return nil, fault.New(fault.Unavailable, "there is no other node")
}
