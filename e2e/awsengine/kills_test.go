//go:build accept && linux

package awsengine

import (
	"context"
	"net/url"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/iamtest"
)

// life kills a node at one of its steps, which are its commits and its requests to AWS. A dead node
// does neither.
type life struct {
	mu sync.Mutex
	// left counts down to the fatal step. 0 means none.
	left int
	dead bool
	// fate decides what becomes of the fatal step.
	fate func(step func())
}

// step reports whether the node learns the outcome.
func (l *life) step(do func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch l.left--; {
	case l.dead:
	case l.left == 0:
		l.dead = true
		l.fate(do)
	default:
		do()
	}
	return !l.dead
}

func (l *life) reset(steps int, fate func(func())) (wasDead bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	wasDead, l.left, l.dead, l.fate = l.dead, steps, false, fate
	return wasDead
}

var fates = map[string]func(func()){
	"lost request":  func(func()) {},
	"lost response": func(step func()) { step() },
	"late request":  func(step func()) { time.AfterFunc(8*time.Second, step) }, // after the restart, and within its deadline
}

// killDuring sends a request and restarts the node when it is killed. Check runs every second until
// the node has had time to recover.
func (s *stage) killDuring(step int, fate func(func()), path, input string, check func()) (killed bool) {
	ctx, cancel := context.WithCancel(s.Context())
	defer cancel()
	s.life.reset(step, func(do func()) { fate(do); cancel() })
	_, _, err := s.Core.Do(ctx, s.request(engine.Write, path, input))
	s.stop()
	if killed = s.life.reset(0, nil); !killed && err != nil {
		s.Fatal(err)
	}
	s.runJobs()
	for range 45 {
		check()
		wait(time.Second)
	}
	return killed
}

func (s *stage) hasKeys(user string, want ...string) {
	s.Helper()
	if got := s.aws.Keys(user); !slices.Equal(got, slices.Compact(slices.Sorted(slices.Values(want)))) {
		s.Fatalf("%s has the keys %v, and the known ones are %v", user, got, want)
	}
}

type killFunc func(path, input string, check func())

var interrupted = map[string]func(*stage, killFunc){
	"issue": func(s *stage, kill killFunc) {
		kill("aws/creds/user", "", func() {})
		s.skip(settling)
		if leases := s.JSON(engine.Read, "sys/leases/count", "")["lease_count"]; leases != float64(len(s.aws.Users())-2) {
			s.Fatalf("%v leases cover the users %v", leases, s.aws.Users())
		}
		s.write("sys/leases/revoke-prefix/aws/creds/user", "")
		s.hasNoDynamicUsers()
	},
	"revoke": func(s *stage, kill killFunc) {
		c := s.get("creds/user", "")
		kill("sys/leases/revoke", c.lease, func() {})
		s.skip(settling)
		s.write("sys/leases/revoke-prefix/aws/creds/user", "") // if the request was lost
		s.hasNothingLeft()
	},
	"static role": func(s *stage, kill killFunc) {
		s.write("aws/static-roles/billing", staticRole)
		older := s.get("static-creds/billing", "")
		s.write("aws/rotate-role/billing", "")
		before := s.get("static-creds/billing", "")
		kill("aws/rotate-role/billing", "", func() { s.accepted(true, before, s.get("static-creds/billing", "")) })
		if after := s.get("static-creds/billing", ""); after.AccessKey != before.AccessKey {
			older = after
		}
		s.hasKeys("billing", before.AccessKey, older.AccessKey)
	},
	"root": func(s *stage, kill killFunc) {
		current := func() string { return s.JSON(engine.Read, "aws/config/root", "")["access_key"].(string) }
		kill("aws/config/rotate-root", `{"without_backup": true}`, func() {
			if key := current(); !slices.Contains(s.aws.Keys("admin"), key) && key == current() {
				s.Fatal("the engine is locked out")
			}
		})
		s.hasKeys("admin", current())
		s.revoke(s.get("creds/user", ""))
	},
}

func TestKilledAtEachStep(t *testing.T) {
	t.Parallel()
	for operation, run := range interrupted {
		for name, fate := range fates {
			t.Run(operation+", "+name, func(t *testing.T) {
				inVirtualTime(t, func(s *stage) {
					s.aws.Set(iamtest.Behavior{Lag: 1, Around: func(_ string, _ url.Values, perform func()) bool { return s.life.step(perform) }})
					step := 0
					for killed := true; killed; {
						step++
						run(s, func(path, input string, check func()) { killed = s.killDuring(step, fate, path, input, check) })
					}
					if s.Logf("%d steps", step-1); step < 10 {
						s.Error("too few steps were interrupted")
					}
				})
			})
		}
	}
}
