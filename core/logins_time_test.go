package core_test

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// jitter is what the way to a node adds to the time of a call, now more and now less: in seconds,
// and in a good network.
const jitter = 200e-6

// samples are durations, by whose mean and variance Welch's t-test compares them with others.
type samples struct{ n, sum, squares float64 }

func (s *samples) add(d time.Duration) {
	x := d.Seconds()
	s.n++
	s.sum += x
	s.squares += x * x
}

func (s *samples) mean() float64 { return s.sum / s.n }

// spread is the variance of the mean, as somebody outside sees it.
func (s *samples) spread() float64 {
	return ((s.squares/s.n-s.mean()*s.mean())*s.n/(s.n-1) + jitter*jitter) / s.n
}

func welch(a, b *samples) float64 { return (a.mean() - b.mean()) / math.Sqrt(a.spread()+b.spread()) }

// Failed logins take equally long for whoever waits for them, whether or not the name exists. They
// are measured inside the process and in random order, so that all else that the machine does falls
// on both alike. Behind a password stands a hash, which takes a thousand times as long as the rest:
// few samples show that nobody is spared it, and what the rest tells is seen where there is no
// hash. Callers of the other methods have no name to guess.
func TestLoginsTakeEqualTime(t *testing.T) {
	testsize.FullOnly(t, "it is a statistical test of real time; authtest compares the work of failed logins")
	s, _ := gatesWith(t, userpass.Engine())
	for _, tt := range []struct {
		method  string
		samples int
		guess   func(name string) core.Op
	}{
		{"approle", 20_000, func(name string) core.Op {
			return core.Op{Path: "auth/approle/login", Input: &conclavev1.AppRoleLoginRequest{RoleId: name, SecretId: "guess"}}
		}},
		{"userpass", 100, func(name string) core.Op {
			return core.Op{Path: "auth/userpass/login/" + name, Input: &conclavev1.UserpassLoginRequest{Password: "guess"}}
		}},
	} {
		took := map[string]*samples{"app": {}, "bob": {}} // only the first one exists
		for range 2 * tt.samples {
			name := []string{"app", "bob"}[rand.IntN(2)]
			r := &core.Request{ID: state.NewID(), Edge: "test", Remote: "10.0.0.1:1", Ops: []core.Op{tt.guess(name)}}
			r.Ops[0].Verb = engine.Write
			began := time.Now()
			_, err := s.Do(r)
			took[name].add(time.Since(began))
			if !fault.Is(err, fault.Unauthenticated) {
				t.Fatalf("%s: %v", tt.method, fault.Detail(err))
			}
		}
		score := welch(took["app"], took["bob"])
		t.Logf("%s: %.1f and %.1f µs, t = %.2f", tt.method, took["app"].mean()*1e6, took["bob"].mean()*1e6, score)
		if math.Abs(score) > 4.5 {
			t.Errorf("%s: the time of a failed login tells whether the name exists", tt.method)
		}
	}
}
