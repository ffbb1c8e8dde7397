package core_test

import (
	"context"
	"crypto/rand"
	"errors"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// edgeWrite is a write as the HTTP edge makes it.
func (s *stage) edgeWrite() *core.Request {
	r := s.request(engine.Write, "secret/data/app", put("app", "v"))
	r.IdempotencyKey, r.LocalKey = rand.Text(), true
	return r
}

func (s *stage) hasVersions(want uint32) {
	s.Helper()
	got := s.must(engine.Read, "secret/data/app", &conclavev1.GetRequest{Path: "app"}).(*conclavev1.GetResponse)
	if got.Version.Version != want {
		s.Errorf("the secret has %d versions, not %d", got.Version.Version, want)
	}
}

// atFollower makes a request at a follower. The same core then plays the leader, by way of deliver.
func (s *stage) atFollower(r *core.Request, deliver func(*peerv1.ForwardRequest) (*peerv1.ForwardResponse, error)) error {
	s.node.hung = make(chan struct{}, 1)
	s.node.forwarded = func(_ context.Context, m *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
		s.node.hung = nil
		return deliver(m)
	}
	_, err := s.do(r)
	return err
}

func (s *stage) deliver(m *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
	return s.core.Forwarded(s.Context(), m)
}

func TestEdgeWritesAddNoAnswerRecords(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	for range 5 {
		if _, err := s.do(s.edgeWrite()); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.hasBelow("core/answers/", 0); err != nil {
		t.Errorf("at the leader: %v", err)
	}
	forward := func(records int) {
		t.Helper()
		for range 5 {
			if err := s.atFollower(s.edgeWrite(), s.deliver); err != nil {
				t.Fatal(err)
			}
		}
		if err := s.hasBelow("core/answers/", records); err != nil {
			t.Errorf("at a follower: %v", err)
		}
	}
	forward(1)
	s.setFormat(2) // a leader may not know about slots
	forward(1 + 5)
	s.hasVersions(15)
}

func TestForwardedEdgeWriteTakesEffectOnce(t *testing.T) {
	t.Parallel()
	for name, arrivesLate := range map[string]bool{"the response is lost": false, "the request is delayed": true} {
		t.Run(name, func(t *testing.T) {
			s := setUp(t).unseal()
			var first *peerv1.ForwardRequest
			r := s.edgeWrite()
			err := s.atFollower(r, func(m *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
				if first = m; !arrivesLate {
					_, _ = s.deliver(m)
				}
				return nil, fault.New(fault.Unknown, "the connection broke")
			})
			if !fault.Is(err, fault.Unknown) || !r.Repeatable() {
				t.Fatalf("the first attempt: %v", err)
			}
			r.Overtakes = true
			// Other writes must not take over the slot, before or after the request is settled.
			if err := errors.Join(s.atFollower(s.edgeWrite(), s.deliver), s.atFollower(r, s.deliver), s.atFollower(s.edgeWrite(), s.deliver)); err != nil {
				t.Fatal(err)
			}
			if _, err := s.deliver(first); err != nil {
				t.Fatal(err)
			}
			s.hasVersions(3)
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
			s := setUp(t).unseal()
			lost := fault.Wrap(lostEntry(func() (uint64, bool, error) {
				if s.node.down = nil; c.hidden {
					return 0, false, errors.New("a snapshot hides it")
				}
				return s.node.Index(), c.committed, nil
			}), fault.Unknown, "the leader changed")
			if c.committed {
				s.node.lost = lost
			} else {
				s.node.down = lost
			}
			r := s.edgeWrite()
			out, err := s.do(r)
			if c.hidden && (!fault.Is(err, fault.Unknown) || r.Repeatable()) {
				t.Errorf("got %v, and the request is repeatable: %v", err, r.Repeatable())
			}
			if !c.hidden && (err != nil || out.(*conclavev1.PutResponse).Version.Version != 1) {
				t.Errorf("got %v, %v", out, err)
			}
			s.hasVersions(1)
		})
	}
}
