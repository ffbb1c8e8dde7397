package core_test

import (
	"context"
	"crypto/rand"
	"errors"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// edgeWrite is a write as the HTTP edge makes it.
func edgeWrite(s *scenario.Stage) *core.Request {
	r := s.Request(engine.Write, "secret/data/app", scenario.Put("app", "v"))
	r.IdempotencyKey, r.LocalKey = rand.Text(), true
	return r
}

func hasVersions(s *scenario.Stage, want uint32) {
	s.Helper()
	got := s.Must(engine.Read, "secret/data/app", &conclavev1.GetRequest{Path: "app"}).(*conclavev1.GetResponse)
	if got.Version.Version != want {
		s.Errorf("the secret has %d versions, not %d", got.Version.Version, want)
	}
}

// atFollower makes a request at a follower. The same core then plays the leader, by way of deliver.
func atFollower(s *scenario.Stage, r *core.Request, deliver func(*scenario.Stage, *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error)) error {
	s.Node.Hung = make(chan struct{}, 1)
	s.Node.OnForward = func(_ context.Context, m *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
		s.Node.Hung = nil
		return deliver(s, m)
	}
	_, err := s.Do(r)
	return err
}

func deliver(s *scenario.Stage, m *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
	return s.Core.Forwarded(s.Context(), m)
}

func TestEdgeWritesAddNoAnswerRecords(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for range 5 {
		if _, err := s.Do(edgeWrite(s)); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.HasBelow("core/answers/", 0); err != nil {
		t.Errorf("at the leader: %v", err)
	}
	for range 5 {
		if err := atFollower(s, edgeWrite(s), deliver); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.HasBelow("core/answers/", 1); err != nil {
		t.Errorf("at a follower: %v", err)
	}
	hasVersions(s, 10)
}

func TestForwardedEdgeWriteTakesEffectOnce(t *testing.T) {
	t.Parallel()
	for name, arrivesLate := range map[string]bool{"the response is lost": false, "the request is delayed": true} {
		t.Run(name, func(t *testing.T) {
			s := scenario.New(t).Unseal()
			var first *peerv1.ForwardRequest
			r := edgeWrite(s)
			err := atFollower(s, r, func(s *scenario.Stage, m *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
				if first = m; !arrivesLate {
					_, _ = deliver(s, m)
				}
				return nil, fault.New(fault.Unknown, "the connection broke")
			})
			if !fault.Is(err, fault.Unknown) || !r.Repeatable() {
				t.Fatalf("the first attempt: %v", err)
			}
			r.Overtakes = true
			// Other writes must not take over the slot, before or after the request is settled.
			if err := errors.Join(atFollower(s, edgeWrite(s), deliver), atFollower(s, r, deliver), atFollower(s, edgeWrite(s), deliver)); err != nil {
				t.Fatal(err)
			}
			if _, err := deliver(s, first); err != nil {
				t.Fatal(err)
			}
			hasVersions(s, 3)
		})
	}
}

// lostEntry stands in for cluster.Undecided.
type lostEntry func() (uint64, bool, error)

func (lostEntry) Error() string                                 { return "leadership lost" }
func (l lostEntry) Await(context.Context) (uint64, bool, error) { return l() }

func TestEdgeWriteAtALeaderThatIsDeposed(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ committed, hidden bool }{
		"committed": {committed: true}, "discarded": {}, "hidden": {committed: true, hidden: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := scenario.New(t).Unseal()
			lost := fault.Wrap(lostEntry(func() (uint64, bool, error) {
				if s.Node.CommitErr = nil; c.hidden {
					return 0, false, errors.New("a snapshot hides it")
				}
				return s.Node.Index(), c.committed, nil
			}), fault.Unknown, "the leader changed")
			if c.committed {
				s.Node.LostCommit = lost
			} else {
				s.Node.CommitErr = lost
			}
			r := edgeWrite(s)
			out, err := s.Do(r)
			if c.hidden && (!fault.Is(err, fault.Unknown) || r.Repeatable()) {
				t.Errorf("got %v, and the request is repeatable: %v", err, r.Repeatable())
			}
			if !c.hidden && (err != nil || out.(*conclavev1.PutResponse).Version.Version != 1) {
				t.Errorf("got %v, %v", out, err)
			}
			hasVersions(s, 1)
		})
	}
}
