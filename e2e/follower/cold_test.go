//go:build accept && linux

package follower

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/seal/sealtest"
)

const waiting = "until its follower confirms that it was not promoted"

func (s remote) addSeal() {
	for _, n := range s.cluster.Nodes {
		n.Configure(fmt.Sprintf("seal \"file\" {\n  path = %q\n}", sealtest.File(s.t, string(sealtest.Random()))))
	}
	s.agree("sys/seals/consent/update", s.must("write", "sys/seals/consent/attempt", fields{"name": "file"}).text("nonce"))
	testwait.Eventually(s.t, func() error {
		_, err := s.cluster.Try("", "operator", "seals", "check")
		return err
	})
}

func (s remote) kill() {
	for _, n := range s.cluster.Nodes {
		n.Kill()
	}
}

// startCold starts all nodes, and returns the outcome of the first write that they decide on.
func (s remote) startCold() (err error) {
	for _, n := range s.cluster.Nodes {
		n.Start()
	}
	fresh := s.with(func(*client.Config) {}) // a write on the old connection would have an unknown outcome
	testwait.Eventually(s.t, func() error {
		if _, err = fresh.try("write", "secret/data/cold", fields{"data": fields{"v": "x"}}); err == nil || errors.Is(err, client.ErrPrecondition) {
			return nil
		}
		return err
	})
	return err
}

func (s remote) writesAgain() {
	testwait.Eventually(s.t, func() error {
		_, err := s.try("write", "secret/data/again", fields{"data": fields{"v": "x"}})
		return err
	})
}

func pairWithSeals(t *testing.T) (a, b remote, l *link) {
	t.Parallel()
	l = newLink(t)
	a, b = startRemote(t, l), startRemote(t, l)
	a.addSeal()
	b.follow(a.site)
	b.catchesUp()
	return a, b, l
}

func TestReplacedPrimaryStartsCold(t *testing.T) {
	for name, reachable := range map[string]bool{"successor reachable": true, "successor unreachable": false} {
		t.Run(name, func(t *testing.T) {
			a, b, l := pairWithSeals(t)
			a.kill()
			b.promote(true)
			if !reachable {
				l.cut(false)
			}
			if err := a.startCold(); err == nil {
				t.Fatal("the replaced primary has accepted a write")
			}
			if !reachable {
				a.refuses(waiting, "read", "secret/data/cold", nil)
				a.kill() // the wait outlasts another cold start
				if err := a.startCold(); err == nil || !strings.Contains(err.Error(), waiting) {
					t.Fatalf("after a second cold start: %v", err)
				}
				l.heal()
			}
			a.becomes("fenced")
			a.refuses("is fenced", "write", "secret/data/cold", fields{"data": fields{"v": "x"}})
			a.refuses("is not waiting", "write", "sys/dr/resume", nil)
		})
	}
	t.Parallel()
}

func TestPrimaryServesAfterAColdStart(t *testing.T) {
	a, b, l := pairWithSeals(t)
	if seals := b.must("read", "sys/seals", nil)["seals"]; strings.Contains(fmt.Sprint(seals), "file") {
		t.Fatalf("the follower has the seals of its primary: %v", seals)
	}
	b.addSeal()
	a.kill()
	b.kill()
	if err := a.startCold(); err == nil || !strings.Contains(err.Error(), waiting) {
		t.Fatalf("without its follower: %v", err)
	}
	_ = b.startCold() // a follower rejects writes
	a.writesAgain()
	b.catchesUp()

	l.cut(false)
	a.kill()
	if err := a.startCold(); err == nil {
		t.Fatal("the primary has not waited")
	}
	if s, err := a.Sys().Status(t.Context(), new(conclavev1.StatusRequest)); err != nil || !s.WaitingForFollower {
		t.Errorf("the status does not tell: %v, %v", s, err)
	}
	a.dr("", "resume", "--yes")
	a.writesAgain()

	// Key holders who unseal the cluster end the wait, as they decide without seals.
	a.kill()
	_ = a.startCold()
	a.cluster.Seal()
	testwait.Eventually(t, a.cluster.TryUnseal)
	a.writesAgain()
}
