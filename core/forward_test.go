package core_test

import (
	"context"
	"errors"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// A client whose own patience is short got an error when the leader died, although its call had
// reached nobody.
func TestWritesWaitForTheNextLeader(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Node.Hung = make(chan struct{}, 1)
	s.Node.OnLeaderGone = func() { s.Node.Hung = nil }
	if _, err := s.Do(s.Request(engine.Write, "secret/data/app", scenario.Put("app", "v"))); err != nil {
		t.Error(err)
	}
}

// A new leader does not serve at once, and members may know of it before. Writes at both failed, or
// were judged too early.
func TestWritesWaitUntilTheLeaderServes(t *testing.T) {
	t.Parallel()
	write := func(s *scenario.Stage) error {
		_, err := s.Do(s.Request(engine.Write, "secret/data/app", scenario.Put("app", "v")))
		return err
	}
	t.Run("at the leader", func(t *testing.T) {
		s := scenario.New(t).Unseal()
		s.Node.Elected = true
		s.Node.OnForward = func(context.Context, *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
			return nil, errors.New("the node asks itself")
		}
		if err := write(s); err != nil || s.Node.Elected {
			t.Errorf("a write: %v; it has waited: %v", err, !s.Node.Elected)
		}
	})
	t.Run("at a follower", func(t *testing.T) {
		s := scenario.New(t).Unseal()
		s.Node.Hung = make(chan struct{}, 1)
		s.Node.OnForward = func(ctx context.Context, message *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
			s.Node.Hung, s.Node.Elected = nil, true // this is the other node now
			return s.Core.Forwarded(ctx, message)
		}
		if err := write(s); err != nil || s.Node.Elected {
			t.Errorf("a write: %v; it has waited: %v", err, !s.Node.Elected)
		}
	})
}

// A write failed when its leader handed over before the commit, although it had no effect and the
// next leader was there at once.
func TestWritesAreMadeAgainByTheNextLeader(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Node.CommitErr = fault.New(fault.Unavailable, "the leader hands over")
	s.Node.OnView = func() { s.Node.Hung = make(chan struct{}, 1) } // from now on another node leads
	s.Node.OnForward = func(ctx context.Context, message *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
		s.Node.Hung, s.Node.CommitErr = nil, nil // this is the other node now
		return s.Core.Forwarded(ctx, message)
	}
	if _, err := s.Do(s.Request(engine.Write, "secret/data/app", scenario.Put("app", "v"))); err != nil {
		t.Error(err)
	}
}

// A write was judged while its node led, and committed after the node had lost the lead and won it
// again. By then the caller's time was over.
func TestWritesAreJudgedInTheTermThatCommitsThem(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	by := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"root"}, TtlSeconds: 60}).Token)
	s.Node.BeforeCommit = func() {
		s.Node.Clock = s.Node.Clock.Add(time.Hour)
		if _, err := s.Node.Propose(t.Context(), fsm.BeginTerm(2)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := by.Do(by.Request(engine.Write, "secret/data/app", scenario.Put("app", "v"))); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("the write of a token that has expired: %v", err)
	}
}

// A node forgets its keys after the last call that uses them. It waited for calls that a hung
// leader would never answer.
func TestSealingWaitsForNoHungLeader(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Node.Hung = make(chan struct{}, 1)
	answered := make(chan error, 1)
	go func() {
		_, err := s.Do(s.Request(engine.Write, "secret/data/app", scenario.Put("app", "v")))
		answered <- err
	}()
	<-s.Node.Hung
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	sealed := make(chan error, 1)
	go func() { sealed <- s.Core.Run(ended) }() // seals at its end
	select {
	case err := <-sealed:
		if err != nil || !s.Core.Sealed() {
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
	s := scenario.New(t).Unseal()
	s.Node.Hung = make(chan struct{}, 1)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	sealed := make(chan error, 1)
	s.Node.OnForward = func(ctx context.Context, _ *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
		go func() { sealed <- s.Core.Run(ended) }() // seals at its end
		testwait.Eventually(t, func() error {
			if !s.Core.Sealed() {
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
	if _, err := s.Do(s.Request(engine.Write, "sys/seal", &conclavev1.SealRequest{})); !fault.Is(err, fault.Precondition) {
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
	s := scenario.New(t).Unseal()
	s.Node.Hung = make(chan struct{}, 1)
	s.Node.OnStepDown = func() { s.Core.Replaced("n2.2") }
	if _, err := s.Do(s.Request(engine.Write, "sys/leader", new(conclavev1.TransferLeadershipRequest))); !fault.Is(err, fault.Precondition) {
		t.Error(err)
	}
}
