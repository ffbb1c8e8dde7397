//go:build accept && linux

package breakglass

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// pairs are the points at which two leaders in a row die. A step that is committed does not come
// again, so the second leader dies at the next one.
var pairs = [][2]string{
	{"after work", "after work"},
	{"after pages", "before stage"},
	{"before stage", "before stage"},
	{"after stage", "before activate"},
	{"before activate", "before activate"},
	{"after activate", "before collect"},
	{"before collect", "before collect"},
	{"after collect", "before work"},
	{"before work", "before work"},
	{"before conclude", "before conclude"},
	{"after conclude", "after conclude"},
}

const (
	runnerTokens   = 150
	runnerAccounts = 3
	runnerDone     = "3 lease done, 150 token done, 1 certificate done, 1 secret done"
)

func (s *site) runner() client.Config {
	as, _ := s.certify("runner", "ci")
	c := s.connect(as)
	s.each(runnerTokens, func(i int) error {
		_, err := c.Call(s.Context(), "write", "auth/token/create", nil)
		if err == nil && i < runnerAccounts {
			_, err = c.Call(s.Context(), "read", "database/creds/ro", nil)
		}
		return err
	})
	return as
}

// revive starts the nodes that die, until the returned function says how many there were.
func (s *site) revive() (deaths func() int) {
	ctx, cancel := context.WithCancel(s.Context())
	count := make(chan int, 1)
	go func() {
		n := 0
		for more := true; more; {
			more = sleep.For(ctx, 50*time.Millisecond)
			for _, node := range s.Nodes {
				if !node.Running() {
					n++
					node.Start()
				}
			}
		}
		count <- n
	}()
	return sync.OnceValue(func() int { cancel(); return <-count })
}

// follow demands until the end of an order that its status claims no more than is true.
func (s *site) follow(id string, version int) (looks int) {
	testwait.Within(s.T, 3*time.Minute, func() error {
		o, err := s.orders.Order(s.Context(), id)
		if err != nil {
			return err
		}
		if looks++; order.Count(o.Counts) != runnerTokens+runnerAccounts+2 {
			s.Errorf("the order has %s", counted(o.Counts))
		}
		for _, c := range o.Counts {
			if c.Status == order.Done && c.Kind == "lease" && s.accounts() > runnerAccounts-int(c.Count) {
				s.Errorf("%d leases count as done while their accounts are there", c.Count)
			}
			if c.Status == order.Done && c.Kind == "secret" {
				s.hasVersion("ci/0", version)
			}
		}
		if o.State != order.Done || counted(o.Counts) != runnerDone {
			return fmt.Errorf("the order is %s with %s", o.State, counted(o.Counts))
		}
		return nil
	})
	return looks
}

func TestKills(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "strike")
	s := newSite(t, harness.Options{Build: faults, Env: []string{"CONCLAVE_STRIKE=" + file}}).withApprovers().withCI().withDatabase()
	all, looks := pairs, 0
	if testsize.Short() { // a kill in each stage of an order
		all = [][2]string{pairs[0], pairs[1], pairs[5], pairs[9]}
	}
	for i, pair := range all {
		as := s.runner()
		s.ok(os.WriteFile(file, []byte(pair[0]+" kill\n"+pair[1]+" kill"), 0o600))
		deaths := s.revive()
		defer deaths()
		said := s.propose("certificate=runner", order.Revoke, order.Rotate)
		s.approve(said)
		s.refuses(as)
		looks += s.follow(said.Id, i+2)
		testwait.Eventually(t, func() error { return s.recorded(said.Id) })
		if n := deaths(); n != 2 {
			t.Errorf("%v: %d leaders have died", pair, n)
		}
		s.AwaitReady()
	}

	down := time.Duration(testsize.Rounds(60, 0)) * time.Second
	s.runner()
	s.pg.Stop()
	said := s.propose("certificate=runner", order.Revoke, order.Rotate)
	s.approve(said)
	sleep.For(t.Context(), down)
	s.await(said.Id, order.Running, strings.Replace(runnerDone, order.Done, order.Waiting, 1))
	s.pg.Start()
	looks += s.follow(said.Id, len(all)+2)
	harness.Report(t, "each order ends by itself, each target once, and the status is right throughout",
		"two leaders in a row died at %d points, and the database was down for over %v: each order ended with one rotation and no account left; %d looks at the status were right", len(all), down, looks)
}

// recorded fails unless the audit logs together have all events of an order.
func (s *site) recorded(id string) error {
	o, err := s.orders.Order(s.Context(), id)
	events := map[uint32]bool{}
	for _, n := range s.Nodes {
		found, failed := s.Client(n).BreakGlass().Audited(s.Context(), id)
		for _, i := range found.GetEvents() {
			events[i] = true
		}
		err = errors.Join(err, failed)
	}
	if err == nil && len(events) != len(o.Timeline) {
		err = fmt.Errorf("%d of %d events are in the audit logs", len(events), len(o.Timeline))
	}
	return err
}
